// Holds a lease for reading on the file argv[1]. It succeeds if it was told exactly once that the lease
// is broken, and that is so. With argv[2] it asks for a signal that names the descriptor.
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static volatile sig_atomic_t told, fd;

static void on_break(int sig, siginfo_t *info, void *context) {
  (void)context;
  told += sig == SIGIO || (info->si_fd == fd && info->si_code == POLL_MSG) ? 1 : 100;
}

int main(int argc, char **argv) {
  int sig = argc > 2 ? SIGRTMIN : 0;
  sigaction(sig ? sig : SIGIO, &(struct sigaction){.sa_sigaction = on_break, .sa_flags = SA_SIGINFO}, NULL);
  fd = open(argv[1], O_RDONLY);
  if (fcntl(fd, F_SETSIG, sig) || fcntl(fd, F_SETLEASE, F_RDLCK)) return 2;
  puts("ready");
  fflush(stdout);
  while (access(getenv("GATE"), F_OK)) usleep(1000);
  return told == 1 && fcntl(fd, F_GETLEASE) == F_UNLCK ? 0 : 10 + told;
}
