// Leases on files: fcntl(2), F_SETLEASE.
#include "things.h"
#include <errno.h>
#include <signal.h>

static int leased(const char *name, int kind) {
  close(open(name, O_WRONLY | O_CREAT, 0600));
  int fd = open(name, kind == F_WRLCK ? O_WRONLY : O_RDONLY);
  return fcntl(fd, F_SETLEASE, kind) ? -1 : fd;
}

static int has(int fd) { return fcntl(fd, F_GETLEASE); }

// tells breaks the lease of fd, which has to be told by a signal that names it, and takes it again.
static int tells(int fd, const char *name) {
  sigset_t set;
  siginfo_t info;
  sigemptyset(&set), sigaddset(&set, SIGUSR2);
  return open(name, O_WRONLY | O_NONBLOCK) < 0 && errno == EWOULDBLOCK && sigtimedwait(&set, &info, &(struct timespec){0}) == SIGUSR2 &&
         info.si_fd == fd && !fcntl(fd, F_SETLEASE, F_UNLCK) && !fcntl(fd, F_SETLEASE, F_RDLCK) && !fcntl(fd, F_SETSIG, SIGUSR2);
}

int main(int argc, char **argv) {
  (void)argc;
  static int stays, goes, closed, later, writer, broken;
  sigset_t set;
  sigemptyset(&set), sigaddset(&set, SIGUSR2);
  sigprocmask(SIG_BLOCK, &set, NULL);
  struct thing things[] = {
    {"F_SETLEASE", FN(!first || !fcntl(stays = leased("stays", F_RDLCK), F_SETSIG, SIGUSR2)), FN(has(stays) == F_RDLCK && tells(stays, "stays"))},
    {"lease that is given up later", FN(first ? !fcntl(goes = leased("goes", F_RDLCK), F_SETSIG, SIGUSR2) : !fcntl(goes, F_SETLEASE, F_UNLCK)),
     FN(first ? has(goes) == F_RDLCK && tells(goes, "goes") : has(goes) == F_UNLCK)},
    {"lease that is closed later", FN(first ? (closed = leased("closed", F_RDLCK)) >= 0 : !close(closed)), FN((has(closed) == F_RDLCK) == first)},
    {"lease that is taken later", FN(first ? (later = open("later", O_RDONLY | O_CREAT, 0600)) >= 0 : !fcntl(later, F_SETLEASE, F_WRLCK)),
     FN(has(later) == (first ? F_UNLCK : F_WRLCK))},
    {"lease for writing", FN((writer = leased("writer", F_WRLCK)) >= 0), FN(has(writer) == F_WRLCK), ALONE},
    {"lease that is being broken", FN(!fcntl(broken = leased("broken", F_RDLCK), F_SETSIG, SIGUSR2) && open("broken", O_WRONLY | O_NONBLOCK) < 0), FN(1), ALONE},
    {"lease of two descriptors", FN(dup(leased("two", F_RDLCK)) >= 0), FN(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
