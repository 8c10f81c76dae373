/* device DIR [PATH]: once DIR/go exists, opens and maps PATH, or pins a page through an io_uring.
 * Then it makes DIR/on, and waits. */
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

int main(int argc, char **argv) {
  if (argc < 2 || chdir(argv[1])) return 1;
  puts("ready");
  fflush(stdout);
  while (access("go", F_OK)) usleep(1000);
  if (argc > 2) {
    if (mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, open(argv[2], O_RDWR), 0) == MAP_FAILED) return 1;
  } else {
    char params[256] = {0};
    struct iovec page = {mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 4096};
    syscall(SYS_io_uring_register, syscall(SYS_io_uring_setup, 1, params), 0 /* IORING_REGISTER_BUFFERS */, &page, 1);
  }
  if (rename("go", "on")) return 1;
  for (;;) pause();
}
