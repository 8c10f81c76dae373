// Makes processes in several ways at once, while threads come and go and a timer interrupts calls. It prints their ids,
// and keeps them alive until gate 1.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

enum { FORKERS = 4, EACH = 20 };
static pid_t children[FORKERS][EACH];

static void tick(int signal) { (void)signal; }
static void *nothing(void *unused) { return unused; }

static void *make_children(void *row) {
  pid_t *ids = row;
  for (int i = 0; i < EACH; i++) {
    pthread_t brief;
    char *argv[] = {"sleep", "600", NULL};
    if (pthread_create(&brief, NULL, nothing, NULL)) abort();
    if (i % 2) {
      if (posix_spawnp(&ids[i], "sleep", NULL, NULL, argv, environ)) abort();
    } else if ((ids[i] = fork()) == 0) {
      for (;;) pause();
    } else if (ids[i] < 0) {
      abort();
    }
    pthread_join(brief, NULL);
  }
  return NULL;
}

int main(void) {
  pthread_t forkers[FORKERS];
  sigaction(SIGALRM, &(struct sigaction){.sa_handler = tick}, NULL);
  setitimer(ITIMER_REAL, &(struct itimerval){{0, 1000}, {0, 1000}}, NULL);
  for (int f = 0; f < FORKERS; f++) pthread_create(&forkers[f], NULL, make_children, children[f]);
  for (int f = 0; f < FORKERS; f++) pthread_join(forkers[f], NULL);
  setitimer(ITIMER_REAL, &(struct itimerval){0}, NULL);
  printf("%d", getpid());
  for (int i = 0; i < FORKERS * EACH; i++) printf(" %d", children[i / EACH][i % EACH]);
  puts(" ready");
  fflush(stdout);
  if (system("gate 1")) abort();
  for (int i = 0; i < FORKERS * EACH; i++) kill(children[i / EACH][i % EACH], SIGKILL);
  while (wait(NULL) > 0) continue;
  puts("reaped");
  fflush(stdout);
  return system("gate 2");
}
