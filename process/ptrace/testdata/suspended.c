// Waits for SIGTERM in sigsuspend, and checks that it has its own mask back then.
#include <signal.h>
#include <stdio.h>

static void nothing(int sig) { (void)sig; }

int main(void) {
  sigset_t own, during;
  sigemptyset(&own), sigaddset(&own, SIGTERM), sigaddset(&own, SIGUSR1);
  sigemptyset(&during), sigaddset(&during, SIGUSR2);
  signal(SIGTERM, nothing);
  sigprocmask(SIG_SETMASK, &own, NULL);
  puts("ready"), fflush(stdout);
  sigsuspend(&during);
  sigprocmask(SIG_SETMASK, NULL, &own);
  puts(sigismember(&own, SIGTERM) && sigismember(&own, SIGUSR1) && !sigismember(&own, SIGUSR2) ? "fine" : "another mask");
}
