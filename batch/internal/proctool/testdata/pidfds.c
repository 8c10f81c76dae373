// Pidfds of a child that lives, of one that has ended, and of one that was waited
// for; in an epoll set, and shared with a child.
#include "fixture.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <sys/wait.h>

static int open_pidfd(pid_t pid) { return syscall(SYS_pidfd_open, pid, 0); }
static int send_signal(int fd, int sig) { return syscall(SYS_pidfd_send_signal, fd, sig, NULL, 0); }

static int ended(int fd) {
  struct pollfd p = {fd, POLLIN, 0};
  int n = poll(&p, 1, 0);
  need(n >= 0);
  return n;
}

static pid_t child(int code) {
  pid_t pid = fork();
  if (pid == 0) {
    if (code) _exit(code);
    for (;;) pause();
  }
  return pid;
}

int main(void) {
  pid_t alive = child(0), over = child(7), gone = child(8);
  int a = open_pidfd(alive), o = open_pidfd(over), g = open_pidfd(gone), status;
  need(a >= 0 && o >= 0 && g >= 0 && waitpid(gone, &status, 0) == gone);
  siginfo_t info;
  need(!waitid(P_PIDFD, o, &info, WEXITED | WNOWAIT));
  pid_t heir = child(0); // has them all, too
  int set = epoll_create1(EPOLL_CLOEXEC);
  struct epoll_event ev = {EPOLLIN, {.u64 = 11}}, got[4];
  need(set >= 0 && !epoll_ctl(set, EPOLL_CTL_ADD, a, &ev));
  for (int s = 0; s < 12; s++) {
    step(s);
    need(!ended(a) && ended(o) && ended(g));
    need(!send_signal(a, 0) && send_signal(g, 0) < 0 && errno == ESRCH);
    info.si_pid = 0;
    need(!waitid(P_PIDFD, o, &info, WEXITED | WNOWAIT) && info.si_pid == over && info.si_status == 7);
    need(waitid(P_PIDFD, g, &info, WEXITED | WNOHANG) < 0 && errno == ECHILD);
    need(epoll_wait(set, got, 4, 0) == 0);
  }
  gate();
  need(!send_signal(a, SIGTERM) && epoll_wait(set, got, 4, 10000) == 1 && got[0].data.u64 == 11);
  need(!waitid(P_PIDFD, a, &info, WEXITED) && info.si_pid == alive && info.si_status == SIGTERM);
  need(!waitid(P_PIDFD, o, &info, WEXITED) && info.si_pid == over);
  kill(heir, SIGKILL);
  need(waitpid(heir, &status, 0) == heir && waitpid(-1, &status, 0) < 0 && errno == ECHILD);
  printf("fine\n");
  return 0;
}
