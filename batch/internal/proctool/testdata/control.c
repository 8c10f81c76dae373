// control: a session on a pseudo-terminal of the program's own, as of script,
// expect and tmux: a shell, its job, and a process that gave the terminal up. In
// every pause a line and a half are typed and not read, and the shell, its job or
// nobody is in the foreground. Besides, a pseudo-terminal that is locked, exclusive
// and in packet mode, and one whose master was closed.
#include "fixture.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <termios.h>

static struct {
  volatile pid_t shell, job, apart, mover, front, interrupted;
  volatile pid_t turn; // who shall read what was typed
} *all;

enum { NOBODY = 1 }; // as front

static void interrupted(int s) { (void)s, all->interrupted = getpid(); }

// reads answers what was typed, when it is its turn.
static void reads(int tty) {
  signal(SIGINT, interrupted);
  char a[100] = "", b[100] = "", text[300];
  for (;; pause_ms(1)) {
    if (all->turn != getpid()) continue;
    all->turn = 0;
    int n = read(0, a, sizeof a - 1), k = read(tty, b, sizeof b - 1);
    a[n > 0 ? n - 1 : 0] = b[k > 0 ? k - 1 : 0] = 0;
    int right = tcgetpgrp(0) == getpgrp() && tcgetsid(tty) == all->shell && !strcmp(ttyname(tty), "/dev/tty") &&
                ttyname(0) && !access(ttyname(0), R_OK);
    sprintf(text, "%s|%s|%s\n", a, b, right ? "right" : "wrong");
    if (write(1, text, strlen(text)) < 0) _exit(1);
  }
}

static void shell(int master, const char *name) {
  setsid();
  int s = open(name, O_RDWR);
  dup2(s, 0), dup2(s, 1), dup2(s, 2), close(s), close(master);
  int tty = open("/dev/tty", O_RDWR);
  signal(SIGTTOU, SIG_IGN), signal(SIGINT, SIG_IGN);
  all->shell = getpid();
  pid_t job = fork();
  if (!job) {
    setpgid(0, 0);
    reads(tty);
  }
  setpgid(job, job), all->job = job;
  if (!fork()) {
    if (ioctl(tty, TIOCNOTTY)) _exit(1);
    for (all->apart = getpid();; pause_ms(1))
      if (open("/dev/tty", O_RDWR) >= 0 || errno != ENXIO) all->apart = -1;
  }
  if (!fork()) { // does what the shell would, were it not reading
    for (all->mover = getpid();; pause_ms(1))
      if (all->front == NOBODY && !kill(-tcgetpgrp(0), 0))
        setpgid(0, 0), tcsetpgrp(0, getpid()), setpgid(0, all->shell);
      else if (all->front > NOBODY && getpgid(all->front) != tcgetpgrp(0))
        tcsetpgrp(0, getpgid(all->front));
  }
  reads(tty);
}

static char *from(int master, int n) { // what was written to the terminal
  static char got[400];
  struct pollfd p = {master, POLLIN, 0};
  for (int at = 0; at < n; got[at] = 0) {
    need(poll(&p, 1, 20000) == 1);
    int k = read(master, got + at, sizeof got - 1 - at);
    need(k > 0);
    at += k;
  }
  return got;
}

static int nobody(int master) { // is in the foreground
  pid_t group = 0;
  return !ioctl(master, TIOCGPGRP, &group) && group > 1 && kill(-group, 0) < 0 && errno == ESRCH;
}

static void bring(int master, pid_t who) {
  pid_t group = 0;
  for (all->front = who; ioctl(master, TIOCGPGRP, &group) || group != getpgid(who);) pause_ms(1);
}

static int pair(int *master) {
  int m = posix_openpt(O_RDWR | O_NOCTTY);
  need(m >= 0 && !grantpt(m) && !unlockpt(m));
  *master = m;
  return open(ptsname(m), O_RDWR | O_NOCTTY);
}

int main(void) {
  all = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  need(all != MAP_FAILED);
  int m = posix_openpt(O_RDWR | O_NOCTTY), on = 1, is, lock, status;
  need(m >= 0 && !grantpt(m) && !unlockpt(m));
  const char *name = ptsname(m);
  pid_t child = fork();
  if (!child) shell(m, name);
  while (!all->apart || !all->mover) pause_ms(1);

  int pm, gone, ps = pair(&pm), hung = pair(&gone);
  int kept = ioctl(pm, TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC); // a flag that stays with the file
  need(kept >= 0 && !fcntl(kept, F_SETFD, 0) && !close(gone) && !ioctl(pm, TIOCPKT, &on) && !ioctl(ps, TIOCEXCL) && !ioctl(pm, TIOCSPTLCK, &on));

  for (int s = 0; s < 12; s++) {
    char text[100], want[300];
    if (s % 3 == 2)
      for (all->front = NOBODY; !nobody(m);) pause_ms(1);
    else
      bring(m, s % 3 ? all->job : all->shell);
    sprintf(text, "line %d\nhal", s);
    need(write(m, text, strlen(text)) == (int)strlen(text));
    sprintf(want, "line %d\r\nhal", s);
    need(!strcmp(from(m, strlen(want)), want));
    need(write(ps, "packet\n", 7) == 7);
    step(s);
    need(nobody(m) == (s % 3 == 2));
    if (s % 3 == 2) bring(m, all->job);
    need(write(m, "f\n", 2) == 2);
    all->turn = all->front;
    sprintf(want, "f\r\nline %d|half|right\r\n", s);
    need(!strcmp(from(m, strlen(want)), want));
    all->interrupted = 0;
    need(write(m, "\003", 1) == 1 && !strcmp(from(m, 2), "^C"));
    while (all->interrupted != all->front) pause_ms(1);
    need(all->apart > 0);

    char *got = from(pm, 9);
    need(!got[0] && !strcmp(got + 1, "packet\r\n"));
    need(!ioctl(ps, TIOCGEXCL, &is) && is && !ioctl(pm, TIOCGPTLCK, &lock) && lock && !ioctl(pm, TIOCGPKT, &is) && is);
    need(!fcntl(kept, F_GETFD) && fcntl(kept, F_GETFL) & O_RDWR);
    need(read(hung, text, 1) == 0 && write(hung, "x", 1) < 0 && errno == EIO);
  }
  gate();
  // Whoever leads the session is told that its terminal is gone.
  need(!kill(all->apart, SIGKILL) && !kill(all->mover, SIGKILL) && !kill(all->job, SIGKILL) && !close(m));
  need(waitpid(child, &status, 0) == child && WIFSIGNALED(status) && WTERMSIG(status) == SIGHUP);
  puts("end");
}
