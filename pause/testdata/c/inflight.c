// When "go" appears in the directory argv[1], it and a new child each leave a request of io_submit in
// flight, and the child uses up its descriptors.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

static void submit(void) {
  aio_context_t c = 0;
  struct iocb r = {.aio_lio_opcode = IOCB_CMD_POLL, .aio_fildes = eventfd(0, 0), .aio_buf = POLLIN}, *list = &r;
  if (syscall(SYS_io_setup, 1, &c) || syscall(SYS_io_submit, c, 1, &list) != 1) exit(2);
}

int main(int argc, char **argv) {
  if (argc < 2 || chdir(argv[1])) return 1;
  puts("ready");
  fflush(stdout);
  for (; access(getenv("GATE"), F_OK); usleep(1000)) {
    if (unlink("go")) continue;
    pid_t child = fork(); // first: some kernels pass a ring on, without its context
    submit();
    if (child) {
      if (symlink(".", "submitted")) return 3;
      continue;
    }
    while (unlink("submitted")) usleep(1000);
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) || setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, 3}) || symlink(".", "on")) return 3;
    for (;;) pause();
  }
  return 0;
}
