// File calls under a timer whose handler lacks SA_RESTART: none fails, and none is made twice.
#include "fixture.h"
#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/time.h>

static volatile sig_atomic_t ticks;
static void tick(int sig) { ticks += sig > 0; }

int main(void) {
  int fd = open("data", O_RDWR | O_CREAT, 0600), written = 0;
  need(!sigaction(SIGALRM, &(struct sigaction){.sa_handler = tick}, NULL));
  need(!setitimer(ITIMER_REAL, &(struct itimerval){{0, 2000}, {0, 2000}}, NULL));
  for (int n = 1; n <= 12; n++) {
    if (n == 9) gate();
    for (ticks = 0; ticks < 15;) {
      need(!mkdir("d", 0700) && !rmdir("d"));
      for (int i = 0; i < 50; i++, written++) need(write(fd, "x", 1) == 1);
    }
    need(lseek(fd, 0, SEEK_END) == written);
    dprintf(1, "step %d ok\n", n);
  }
  return 0;
}
