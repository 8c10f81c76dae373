// Makes the system calls that a file lists, in the working directory, and prints the errno of each.
// The file has two pages of memory for their arguments, and then a number and six arguments for each call.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { MEMORY = 0x100000, SIZE = 8192, MOST = 256 };

// prepare opens 3: a directory; 4: a file for reading; 5 and 6: a pair of sockets; 7: a name only; 920: a file for update.
static int prepare(void) {
  int pair[2];
  struct rlimit size = {4 << 20, 4 << 20};
  signal(SIGXFSZ, SIG_IGN);
  signal(SIGPIPE, SIG_IGN);
  closefrom(0);
  for (int i = 0; i < 3; i++) open("/dev/null", O_RDWR);
  return setrlimit(RLIMIT_FSIZE, &size) == 0 && open("d", O_RDONLY) == 3 && open("f", O_RDONLY) == 4 &&
         socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair) == 0 && open("f", O_PATH) == 7 &&
         dup2(open("d/f", O_RDWR), 920) == 920;
}

int main(int argc, char **argv) {
  static long calls[MOST][7];
  FILE *in = fopen(argv[1], "r");
  void *memory = mmap((void *)MEMORY, SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
  int *errnos = mmap(NULL, MOST * sizeof(int), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (argc != 3 || !in || chdir(argv[2]) || fread(memory, SIZE, 1, in) != 1) return 1;
  if (chown(".", -1, -1)) return 1; // a program that imports it has its stat calls intercepted
  int n = fread(calls, sizeof *calls, MOST, in), status;
  static char words[SIZE];
  memcpy(words, memory, SIZE);
  if (fork() == 0) { // its calls may close the output
    if (!prepare()) _exit(1);
    for (int i = 0; i < n; i++) {
      long *c = calls[i], got = syscall(c[0], c[1], c[2], c[3], c[4], c[5], c[6]);
      errnos[i] = got == -1 ? errno : 0;
      if (c[0] == SYS_stat || c[0] == SYS_lstat || c[0] == SYS_fstat || c[0] == SYS_newfstatat || c[0] == SYS_statx)
        memcpy(memory, words, SIZE); // times and inode numbers differ from run to run
      if (got >= 0 && (c[0] == SYS_open || c[0] == SYS_openat || c[0] == SYS_openat2 || c[0] == SYS_creat)) close(got);
    }
    _exit(0);
  }
  wait(&status);
  for (int i = 0; i < n; i++) {
    long *c = calls[i];
    printf("%d: call %ld(%#lx, %#lx, %#lx, %#lx, %#lx, %#lx): %s\n", i, c[0], c[1], c[2], c[3], c[4], c[5], c[6],
           errnos[i] ? strerrorname_np(errnos[i]) : "ok");
  }
  return status != 0;
}
