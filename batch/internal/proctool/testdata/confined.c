// Confines itself by Landlock and executes its arguments. What it gives up is to wait
// for TCP connections: who gives up anything of files may not mount either.
#include "fixture.h"
#include <sys/prctl.h>
#include <sys/syscall.h>

int main(int argc, char **argv) {
  uint64_t rights[2] = {0, 1}; // LANDLOCK_ACCESS_NET_BIND_TCP, Linux 6.7
  int fd = syscall(444, rights, sizeof rights, 0);
  if (fd < 0) return 77;
  need(argc > 1 && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) && !syscall(446, fd, 0) && !close(fd));
  execv(argv[1], argv + 1);
  return 9;
}
