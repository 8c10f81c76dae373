// churn GATE: changes files under a timer whose handler lacks SA_RESTART, until the file GATE
// exists. A call that is lost, repeated or interrupted fails, or shows in the files, and so does
// one that a rollback has not undone.
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <unistd.h>

#define need(x) ((x) ? (void)0 : (dprintf(2, "step %d: %s: %m\n", step, #x), _exit(1)))

static void tick(int sig) { (void)sig; }

int main(int argc, char **argv) {
  int step = 0, was, fd, state = open("state", O_RDWR | O_CREAT | O_EXCL, 0600);
  char old[32], new[32];
  need(argc >= 2 && write(state, &step, sizeof step) > 0 && !mkdir("at0", 0700));
  if (argc == 2) { // with another argument there is no timer
    need(!sigaction(SIGALRM, &(struct sigaction){.sa_handler = tick}, NULL));
    need(!setitimer(ITIMER_REAL, &(struct itimerval){{0, 2000}, {0, 2000}}, NULL));
  }
  while (access(argv[1], F_OK)) {
    need((fd = open("log", O_WRONLY | O_CREAT | O_APPEND, 0600)) >= 0 && fd < 5);
    need(lseek(fd, 0, SEEK_END) == 8 * step && dprintf(fd, "%7d\n", step) == 8 && !close(fd));
    need(!close(open("lock", O_RDWR | O_CREAT | O_EXCL, 0600)));
    need(pread(state, &was, sizeof was, 0) > 0 && was == step);
    sprintf(old, "at%d", step), sprintf(new, "at%d", ++step);
    need(pwrite(state, &step, sizeof step, 0) > 0 && !rename(old, new) && !unlink("lock"));
  }
  return 0;
}
