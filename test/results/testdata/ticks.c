// Forks while a timer ticks faster than a signal can be traced. It fails if a fork does, or a child has that signal blocked.
#include <errno.h>
#include <signal.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

static void tick(int signal) { (void)signal; }

int main(void) {
  sigaction(SIGALRM, &(struct sigaction){.sa_handler = tick}, NULL);
  setitimer(ITIMER_REAL, &(struct itimerval){{0, 40}, {0, 40}}, NULL);
  for (int i = 0; i < 200; i++) {
    sigset_t mask;
    int status = 1;
    pid_t child = fork();
    if (child == 0) _exit(sigprocmask(SIG_BLOCK, NULL, &mask) || sigismember(&mask, SIGALRM));
    while (waitpid(child, &status, 0) < 0 && errno == EINTR) continue;
    if (child < 0 || status != 0 || sigprocmask(SIG_BLOCK, NULL, &mask) || sigismember(&mask, SIGALRM)) return 1;
  }
  return 0;
}
