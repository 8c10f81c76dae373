// Pseudo-terminals of the program's own, pty(7) and ioctl_tty(2), and sessions that
// they control.
#include "things.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <termios.h>

static struct pair {
  int master, terminal;
} pairs[16];

static int opened(struct pair *p) {
  p->master = posix_openpt(O_RDWR | O_NOCTTY | O_NONBLOCK);
  need(p->master >= 0 && !grantpt(p->master) && !unlockpt(p->master));
  p->terminal = open(ptsname(p->master), O_RDWR | O_NOCTTY | O_NONBLOCK);
  return p->terminal >= 0;
}

static int again; // descriptor of one terminal

static int events(int fd) {
  struct pollfd p = {fd, POLLIN | POLLOUT, 0};
  return poll(&p, 1, 0) < 0 ? -1 : p.revents;
}

static int number(int fd, unsigned long request) {
  int n = -1;
  return ioctl(fd, request, &n) ? -1 : n;
}

static int give(int fd, unsigned long request, int n) { return !ioctl(fd, request, &n); }

static int typed(struct pair *p, const char *text) { // and has arrived
  if (write(p->master, text, strlen(text)) < 0) return 0;
  while (number(p->terminal, FIONREAD) <= 0) pause_ms(1);
  return 1;
}

static int mode_of(int fd) {
  struct stat st;
  return fstat(fd, &st) ? -1 : (int)(st.st_mode & 0777);
}

static int local(int fd) {
  struct termios t;
  return tcgetattr(fd, &t) ? -1 : (int)(t.c_lflag & (ECHO | ICANON));
}

static int set_local(int fd, int flags) {
  struct termios t;
  need(!tcgetattr(fd, &t));
  t.c_lflag = (t.c_lflag & ~(ECHO | ICANON)) | flags;
  return !tcsetattr(fd, TCSANOW, &t);
}

// A session that does as it is told.
enum { GET = 1, LEAVE, HAS, JOB_FIRST, SELF_FIRST, OPEN, CLOSE, IS_OPEN, FORK, GET_ONLY, LEAVE_CLOSED };

static struct session {
  struct pair pair;
  char name[32];
  volatile int order, answer, closed;
  pid_t leader, job;
} *sessions;

static int does(struct session *s, int order) {
  static int tty = -1;
  switch (order) {
    case GET: return open(s->name, O_RDWR) >= 0;
    case GET_ONLY: return !close(open(s->name, O_RDWR)) && !close(s->pair.terminal);
    case LEAVE: return !ioctl(s->pair.terminal, TIOCNOTTY);
    case LEAVE_CLOSED: return !ioctl(tty = open("/dev/tty", O_RDWR), TIOCNOTTY) && !close(tty);
    case HAS: return !close(open("/dev/tty", O_RDWR));
    case JOB_FIRST: return !tcsetpgrp(s->pair.terminal, s->job);
    case SELF_FIRST: return !tcsetpgrp(s->pair.terminal, getpid());
    case OPEN: return (tty = open("/dev/tty", O_RDWR)) >= 0;
    case CLOSE: return !close(tty);
    case IS_OPEN: return isatty(tty) && !strcmp(ttyname(tty), "/dev/tty") && tcgetsid(tty) == getpid();
    case FORK: {
      pid_t pid = getpid(), kid = fork();
      if (!kid) {
        while (getppid() == pid) pause_ms(5);
        _exit(0);
      }
      return kid > 0;
    }
  }
  return 0;
}

static int tell(int i, int order) {
  struct session *s = &sessions[i];
  s->order = order;
  while (s->order) pause_ms(1);
  return s->answer;
}

static int begin(int i) { // a session without a terminal
  struct session *s = &sessions[i];
  need(opened(&s->pair));
  strcpy(s->name, ptsname(s->pair.master));
  pid_t pid = fork();
  if (!pid) {
    for (int fd = 3; fd < 99; fd++) // the others are not held open by us
      if (fd != s->pair.terminal) close(fd);
    setsid();
    signal(SIGHUP, SIG_IGN), signal(SIGTTOU, SIG_IGN);
    pid_t job = fork();
    if (!job)
      for (close(s->pair.terminal), s->closed = 1;;) pause();
    while (!s->closed) pause_ms(1);
    setpgid(job, job);
    s->job = job, s->leader = getpid();
    for (;; pause_ms(1))
      if (s->order) s->answer = does(s, s->order), s->order = 0;
  }
  while (!s->leader) pause_ms(1);
  return 1;
}

int main(int argc, char **argv) {
  (void)argc;
  sessions = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  need(sessions != MAP_FAILED);
  struct pair *p = pairs;
  struct thing things[] = {
    {"tcsetattr", FN((!first || opened(&p[0])) && set_local(p[0].terminal, first ? ECHO : ICANON)), FN(local(p[0].terminal) == (first ? ECHO : ICANON))},
    {"TIOCSWINSZ", FN(({ struct winsize w = {first ? 11 : 22, 33, 0, 0}; (!first || opened(&p[1])) && !ioctl(p[1].master, TIOCSWINSZ, &w); })),
     FN(({ struct winsize w; !ioctl(p[1].terminal, TIOCGWINSZ, &w) && w.ws_row == (first ? 11 : 22) && w.ws_col == 33; }))},
    {"TIOCPKT", FN((!first || opened(&p[2])) && give(p[2].master, TIOCPKT, first)), FN(number(p[2].master, TIOCGPKT) == first)},
    {"TIOCEXCL", FN((!first || opened(&p[3])) && !ioctl(p[3].terminal, first ? TIOCEXCL : TIOCNXCL)), FN(number(p[3].terminal, TIOCGEXCL) == first)},
    {"TIOCEXCL set later", FN(first ? opened(&p[13]) && (again = open(ptsname(p[13].master), O_RDWR | O_NOCTTY)) > 0 : !close(again) && !ioctl(p[13].terminal, TIOCEXCL)),
     FN((number(again, TIOCGEXCL) == 0) == first)},
    {"TIOCSPTLCK", FN((!first || opened(&p[4])) && give(p[4].master, TIOCSPTLCK, first)), FN(number(p[4].master, TIOCGPTLCK) == first)},
    {"tcflow", FN((!first || opened(&p[5])) && !tcflow(p[5].terminal, first ? TCOOFF : TCOON)), FN((events(p[5].terminal) & POLLOUT) == (first ? 0 : POLLOUT))},
    {"typed and not read", FN(({ char b[9]; first ? opened(&p[6]) && typed(&p[6], "some\n") : read(p[6].terminal, b, 9) == 5 && typed(&p[6], "other\n"); })),
     FN(number(p[6].terminal, FIONREAD) == (first ? 5 : 6))},
    {"written and not read", FN((!first || opened(&p[7])) && write(p[7].terminal, "some", 4) == 4),
     FN(({ int n, tries = 999; while ((n = number(p[7].master, FIONREAD)) < (first ? 4 : 8) && tries--) pause_ms(1); n == (first ? 4 : 8); }))},
    {"mode of a pseudo-terminal", FN((!first || opened(&p[8])) && !fchmod(p[8].terminal, first ? 0604 : 0640)), FN(mode_of(p[8].terminal) == (first ? 0604 : 0640))},
    {"closed terminal", FN(first ? opened(&p[9]) && !close(p[9].terminal) : (p[9].terminal = open(ptsname(p[9].master), O_RDWR | O_NOCTTY)) >= 0),
     FN((events(p[9].master) & POLLHUP) == (first ? POLLHUP : 0))},
    {"terminal that is closed later", FN(first ? opened(&p[10]) : !close(p[10].terminal)), FN((events(p[10].master) & POLLHUP) == (first ? 0 : POLLHUP))},
    {"closed master", FN(first ? opened(&p[11]) && !close(p[11].master) : !close(p[11].terminal)),
     FN(({ char c; int n = read(p[11].terminal, &c, 1); first ? n == 0 && write(p[11].terminal, "x", 1) < 0 && errno == EIO : n < 0 && errno == EBADF; }))},
    {"master that is closed later", FN(first ? opened(&p[12]) : !close(p[12].master)),
     FN(({ char c; errno = 0; int n = read(p[12].terminal, &c, 1); first ? n < 0 && errno == EAGAIN && write(p[12].terminal, "x", 1) == 1 : n == 0; }))},
    {"TIOCSCTTY", FN(first ? begin(0) && tell(0, GET) : tell(0, LEAVE)), FN(tell(0, HAS) == first)},
    {"session without a terminal", FN(first ? begin(1) : tell(1, GET)), FN(tell(1, HAS) != first)},
    {"TIOCSPGRP", FN((!first || (begin(2) && tell(2, GET))) && tell(2, first ? JOB_FIRST : SELF_FIRST)),
     FN(number(sessions[2].pair.master, TIOCGPGRP) == (first ? sessions[2].job : sessions[2].leader))},
    {"terminal of a session that is closed later", FN(first ? begin(4) && tell(4, GET) && tell(4, FORK) : !close(sessions[4].pair.master)), FN(tell(4, HAS) == first), ALONE},
    {"terminal of a session that nobody has open", FN(first ? begin(5) && tell(5, GET_ONLY) && !close(sessions[5].pair.terminal) : tell(5, LEAVE_CLOSED)),
     FN(events(sessions[5].pair.master) & POLLHUP && tell(5, HAS) == first && (!first || number(sessions[5].pair.master, TIOCGPGRP) == sessions[5].leader))},
    {"locked terminal of a session", FN(begin(6) && tell(6, GET_ONLY) && !close(sessions[6].pair.terminal) && give(sessions[6].pair.master, TIOCSPTLCK, 1)), FN(1), ALONE},
    {"/dev/tty", FN(first ? begin(3) && tell(3, GET) && tell(3, OPEN) : tell(3, CLOSE)), FN(tell(3, IS_OPEN) == first)},
  };
  try_things(things, sizeof things / sizeof *things, argv + 1);
  for (int i = 0; i < 7; i++)
    if (sessions[i].leader) kill(sessions[i].job, SIGKILL), kill(sessions[i].leader, SIGKILL);
  return 0;
}
