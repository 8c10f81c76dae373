// storm KIND restart|interrupt PROVIDER: makes the calls of one handler under a storm of signals, and prints their
// results. Lines with "#" show what lampause has changed on purpose.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define show(call) shown(#call, call)

static long shown(const char *call, long result) {
  printf("%s: %ld\n", call, result < 0 ? -errno : result);
  return result;
}

static volatile sig_atomic_t signals;
static void count(int sig) { signals += sig == SIGURG; }

static void files(void) {
  show(mkdir("dir", 0700));
  show(mkdir("dir", 0700));
  show(close(open("dir/new", O_WRONLY | O_CREAT | O_EXCL, 0600)));
  show(rename("dir/new", "renamed"));
  show(unlink("renamed"));
  show(rmdir("dir"));
  int fd = open("large", O_RDWR);
  show(write(fd, "x", 1));
  show(lseek(fd, 0, SEEK_CUR));
  printf("# descriptor %d\n", fd);
  close(fd);
}

// The file "large" has the user's last group.
static void status(void) {
  struct stat st;
  struct statx stx;
  int fd = open("large", O_RDONLY);
  show(stat("large", &st) ?: (int)st.st_gid);
  show(fstat(fd, &st) ?: (int)st.st_gid);
  show(statx(AT_FDCWD, "./large", 0, STATX_GID, &stx) ?: (int)stx.stx_gid);
  show(syscall(SYS_fstat, fd, 1L));
  show(lstat("missing", &st));
  close(fd);
}

static void identities(void) {
  struct stat st = {0};
  show(stat("missing", &st));
  show(lstat("large", &st));
  printf("# inode %lu\n", st.st_ino);
}

static void ids(void) {
  static gid_t groups[65536];
  int n = show(getgroups(65536, groups));
  show(chown("large", -1, getgid()));
  show(chown("large", -1, show(n > 0 ? groups[n - 1] : getgid())));
  show(setuid(getuid() + 1));
}

static void addresses(void) {
  struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = inet_addr("127.9.2.7")}, bound;
  socklen_t size = sizeof bound;
  int listener = socket(AF_INET, SOCK_STREAM, 0), client = socket(AF_INET, SOCK_STREAM, 0);
  char byte;
  show(bind(listener, (void *)&at, size));
  show(bind(listener, (void *)&at, size));
  show(listen(listener, 1));
  show(getsockname(listener, (void *)&bound, &size));
  at.sin_port = bound.sin_port;
  while (connect(client, (void *)&at, size) && errno == EINTR) continue; // these calls may block
  int server = show(TEMP_FAILURE_RETRY(accept(listener, NULL, NULL))), routing = socket(AF_NETLINK, SOCK_RAW, 0);
  show(write(client, "x", 1));
  show(TEMP_FAILURE_RETRY(read(server, &byte, 1)));
  printf("# %s, descriptor %d\n", inet_ntoa(bound.sin_addr), routing);
  close(listener), close(client), close(server), close(routing);
}

static char *child[] = {NULL, "child", NULL};

static void *execute(void *unused) {
  execv(child[0], child);
  _exit(errno);
  return unused;
}

static int status_of(pid_t pid) {
  int status = -1;
  TEMP_FAILURE_RETRY(waitpid(pid, &status, 0));
  return status;
}

static void exec(void) {
  pid_t pid;
  pthread_t thread;
  show(posix_spawn(&pid, child[0], NULL, NULL, child, environ) ?: status_of(pid));
  if (!(pid = vfork())) execute(NULL);
  show(status_of(pid));
  if (!(pid = fork())) {
    pthread_create(&thread, NULL, execute, NULL);
    pthread_join(thread, NULL);
  }
  show(status_of(pid));
  if (!(pid = fork())) {
    show(execv("missing", child));
    show(syscall(SYS_execve, child[0], child, 8L));
    _exit(fexecve(open(child[0], O_PATH), child, environ));
  }
  show(status_of(pid));
  if (!(pid = fork())) show(execv("large", child)), execute(NULL);
  show(status_of(pid));
  printf("# the parent has %s\n", getenv("FI_PROVIDER"));
}

int main(int argc, char **argv) {
  setlinebuf(stdout);
  if (argc < 4) {
    sigset_t mask;
    sigprocmask(SIG_BLOCK, NULL, &mask);
    printf("%s has %s, blocked: %d\n", argv[1], getenv("FI_PROVIDER"), sigismember(&mask, SIGURG));
    return 0;
  }
  child[0] = argv[0];
  setenv("FI_PROVIDER", argv[3], 1);
  setpgid(0, 0);
  if (!fork()) // a new program ignores this signal
    for (prctl(PR_SET_PDEATHSIG, SIGKILL);; usleep(100)) kill(0, SIGURG);
  sigaction(SIGURG, &(struct sigaction){.sa_handler = count, .sa_flags = *argv[2] == 'r' ? SA_RESTART : 0}, NULL);
  void (*calls)(void) = addresses;
  if (!strcmp(argv[1], "files")) calls = files;
  if (!strcmp(argv[1], "owners")) calls = status;
  if (!strcmp(argv[1], "identities")) calls = identities;
  if (!strcmp(argv[1], "ids")) calls = ids;
  if (!strcmp(argv[1], "exec")) calls = exec;
  for (int round = 0; round < (calls == exec ? 4 : 20); round++) {
    for (int before = signals; signals == before;) pause();
    calls();
  }
  return 0;
}
