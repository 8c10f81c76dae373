// pty: pseudo-terminals of the program's own, with output that waits to be read
// in every pause; one whose terminal was closed, one whose was never opened; and
// a FIFO that nobody has written to.
#include "fixture.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <termios.h>

static int master(void) {
  int fd = posix_openpt(O_RDWR | O_NOCTTY);
  need(fd >= 0 && !grantpt(fd) && !unlockpt(fd));
  return fd;
}

static int events(int fd) {
  struct pollfd p = {fd, POLLIN, 0};
  return poll(&p, 1, 0) < 0 ? -1 : p.revents;
}

int main(void) {
  int m = master(), closed = master(), fresh = master();
  int s = open(ptsname(m), O_RDWR | O_NOCTTY), t = open(ptsname(closed), O_RDWR | O_NOCTTY);
  need(s >= 0 && t >= 0 && !close(t));
  struct termios set, now;
  need(!tcgetattr(s, &set));
  set.c_lflag &= ~(ECHO | ICANON);
  set.c_cc[VMIN] = 3;
  struct winsize size = {33, 77, 0, 0}, have;
  need(!tcsetattr(s, TCSANOW, &set) && !ioctl(m, TIOCSWINSZ, &size));
  need(!mkfifo("fifo", 0640) || errno == EEXIST);
  int fifo = open("fifo", O_RDONLY | O_NONBLOCK);
  need(fifo >= 0);
  need(!mkfifo("gone", 0640) || errno == EEXIST);
  int gone = open("gone", O_RDWR | O_NONBLOCK), end = open("gone", O_RDONLY | O_NONBLOCK);
  need(gone >= 0 && end >= 0 && !unlink("gone"));
  for (int n = 0; n < 12; n++) {
    char text[64], want[64], got[64] = "";
    int len = sprintf(text, "line %d\tof many\n", n);
    need(write(s, text, len) == len);
    need(write(gone, &n, sizeof n) == sizeof n);
    step(n);
    int was;
    need(read(end, &was, sizeof was) == sizeof was && was == n);
    sprintf(want, "line %d\tof many\r\n", n);
    need(read(m, got, sizeof got - 1) == len + 1 && !strcmp(got, want));
    need(!tcgetattr(s, &now) && now.c_lflag == set.c_lflag && now.c_oflag == set.c_oflag && now.c_cc[VMIN] == 3);
    need(!ioctl(s, TIOCGWINSZ, &have) && have.ws_row == 33 && have.ws_col == 77);
    need(write(m, "abc", 3) == 3 && read(s, got, 3) == 3 && !memcmp(got, "abc", 3));
    need(events(closed) == POLLHUP && read(closed, got, 1) == -1 && errno == EIO);
    need(events(fresh) == 0 && events(fifo) == 0);
  }
  gate();
  puts("end");
}
