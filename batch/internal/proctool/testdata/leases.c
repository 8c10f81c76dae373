// Leases on files: fcntl(2), F_SETLEASE.
#include "things.h"
#include <errno.h>
#include <signal.h>
#include <sys/file.h>
#include <sys/mman.h>

static int leased(const char *name, int kind) {
  close(open(name, O_WRONLY | O_CREAT, 0600));
  int fd = open(name, kind == F_WRLCK ? O_RDWR : O_RDONLY);
  return fcntl(fd, F_SETLEASE, kind) ? -1 : fd;
}

static int has(int fd) { return fcntl(fd, F_GETLEASE); }

// told takes the signal of a lease, and returns the descriptor that it names; -1 without a signal.
static int told(void) {
  sigset_t set;
  siginfo_t info;
  sigemptyset(&set), sigaddset(&set, SIGUSR2);
  return sigtimedwait(&set, &info, &(struct timespec){0}) == SIGUSR2 ? info.si_fd : -1;
}

static int blocks(const char *name, int mode) { return open(name, mode | O_NONBLOCK) < 0 && errno == EWOULDBLOCK; }

// tells breaks the lease of fd, which has to be told by a signal that names it, and takes it again.
static int tells(int fd, const char *name) {
  int kind = has(fd);
  return told() < 0 && blocks(name, O_WRONLY) && told() == fd && !fcntl(fd, F_SETLEASE, F_UNLCK) && !fcntl(fd, F_SETLEASE, kind) && !fcntl(fd, F_SETSIG, SIGUSR2);
}

// breaking returns a descriptor whose lease somebody is breaking who wants that access.
static int breaking(const char *name, int kind, int mode) {
  int fd = leased(name, kind);
  return !fcntl(fd, F_SETSIG, SIGUSR2) && blocks(name, mode) && told() == fd ? fd : -1;
}

static int size(int fd) { return lseek(fd, 0, SEEK_END); }

int main(int argc, char **argv) {
  (void)argc;
  static int stays, goes, closed, later, writer, empty, broken, lowered, shared, other;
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
    {"lease for writing", FN((!first || !fcntl(writer = leased("writer", F_WRLCK), F_SETSIG, SIGUSR2)) && write(writer, "text", 4) == 4),
     FN(has(writer) == F_WRLCK && size(writer) == (first ? 4 : 8) && tells(writer, "writer"))},
    {"lease for writing that is closed later", FN(first ? !fcntl(empty = leased("empty", F_WRLCK), F_SETSIG, SIGUSR2) : write(empty, "x", 1) == 1 && has(empty) == F_WRLCK && !close(empty)),
     FN(!first || (has(empty) == F_WRLCK && !size(empty) && tells(empty, "empty")))},
    {"lease that is being broken", FN(first ? (broken = breaking("broken", F_RDLCK, O_WRONLY)) >= 0 : !fcntl(broken, F_SETLEASE, F_UNLCK)),
     FN(!first || (has(broken) == F_UNLCK && blocks("broken", O_WRONLY) && told() < 0))},
    {"lease that yields to a reader", FN(!first || (lowered = breaking("lowered", F_WRLCK, O_RDONLY)) >= 0),
     FN(has(lowered) == F_RDLCK && blocks("lowered", O_RDONLY) && told() < 0)},
    {"broken lease of two descriptors", FN(!first || (shared = dup(breaking("shared", F_WRLCK, O_WRONLY))) >= 0),
     FN(has(shared) == F_UNLCK && blocks("shared", O_RDONLY) && told() < 0)},
    {"lease for writing of a mapped file", FN(mmap(0, 1, PROT_READ, MAP_PRIVATE, other = leased("mapped", F_WRLCK), 0) != MAP_FAILED), FN(has(other) == F_WRLCK), ALONE},
    {"lease for writing of a locked file", FN(!flock(shared = leased("locked", F_WRLCK), LOCK_EX)), FN(has(shared) == F_WRLCK), ALONE},
    {"F_SETDELEG", FN(!fcntl(open("delegated", O_RDONLY | O_CREAT, 0600), 1040, (short[4]){0, 0, F_RDLCK, 0})), FN(1), ALONE},
    {"lease of two descriptors", FN(dup(leased("two", F_RDLCK)) >= 0), FN(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
