// Waits until points in time, of every kind and by both clocks that count from
// the start of the machine. Neither clock may ever step.
#include "fixture.h"
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <sys/timerfd.h>

#define SECOND 1000000000L
#define SLACK (20 * SECOND) // what a restart may take

static long now(clockid_t c) {
  struct timespec t;
  clock_gettime(c, &t);
  return t.tv_sec * SECOND + t.tv_nsec;
}

static struct timespec at(long ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

static int by_sleep(clockid_t c, struct timespec t) { return clock_nanosleep(c, TIMER_ABSTIME, &t, NULL) == 0; }

static int by_condition(clockid_t c, struct timespec t) {
  pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
  pthread_condattr_t a;
  pthread_cond_t never;
  pthread_condattr_init(&a);
  if (pthread_condattr_setclock(&a, c) || pthread_cond_init(&never, &a)) return 0;
  pthread_mutex_lock(&m);
  while (pthread_cond_timedwait(&never, &m, &t) == 0) {}
  return 1;
}

static int by_semaphore(clockid_t c, struct timespec t) {
  sem_t never;
  sem_init(&never, 0, 0);
  return sem_clockwait(&never, c, &t) == -1;
}

static int by_timerfd(clockid_t c, struct timespec t) {
  struct itimerspec once = {{0, 0}, t};
  uint64_t n;
  int fd = timerfd_create(c, 0);
  return timerfd_settime(fd, TFD_TIMER_ABSTIME, &once, NULL) == 0 && read(fd, &n, 8) == 8;
}

static int by_timer(clockid_t c, struct timespec t) {
  struct itimerspec once = {{0, 0}, t}, left = once;
  struct sigevent none = {.sigev_notify = SIGEV_NONE};
  timer_t id;
  if (timer_create(c, &none, &id) || timer_settime(id, TIMER_ABSTIME, &once, NULL)) return 0;
  while (left.it_value.tv_sec || left.it_value.tv_nsec) {
    pause_ms(2);
    timer_gettime(id, &left);
  }
  return 1;
}

static struct wait {
  const char *name;
  clockid_t clock;
  int (*until)(clockid_t, struct timespec);
  pthread_t thread;
} waits[] = {
    {"sleep", CLOCK_MONOTONIC, by_sleep},         {"sleep", CLOCK_BOOTTIME, by_sleep},
    {"condition", CLOCK_MONOTONIC, by_condition}, {"semaphore", CLOCK_MONOTONIC, by_semaphore},
    {"timerfd", CLOCK_MONOTONIC, by_timerfd},     {"timerfd", CLOCK_BOOTTIME, by_timerfd},
    {"timer", CLOCK_MONOTONIC, by_timer},         {"timer", CLOCK_BOOTTIME, by_timer},
};
#define WAITS (sizeof waits / sizeof *waits)
static volatile int over;

static void *waiter(void *arg) {
  struct wait *w = arg;
  long end = now(w->clock) + 3 * SECOND / 2;
  int ok = w->until(w->clock, at(end));
  long late = now(w->clock) - end;
  if (!ok || late < 0 || late > SLACK) {
    printf("%s by clock %d ended %ld ms late\n", w->name, w->clock, late / 1000000);
    _exit(9);
  }
  __sync_fetch_and_add(&over, 1);
  return NULL;
}

int main(void) {
  for (unsigned i = 0; i < WAITS; i++) need(pthread_create(&waits[i].thread, NULL, waiter, &waits[i]) == 0);
  long m = now(CLOCK_MONOTONIC), b = now(CLOCK_BOOTTIME);
  step(0);
  while (over < (int)WAITS || access("gate", F_OK)) {
    long m2 = now(CLOCK_MONOTONIC), b2 = now(CLOCK_BOOTTIME);
    if (m2 < m || m2 > m + SLACK || b2 < b || b2 > b + SLACK) {
      printf("the clocks stepped by %ld and %ld ms\n", (m2 - m) / 1000000, (b2 - b) / 1000000);
      fflush(stdout);
      _exit(9);
    }
    m = m2, b = b2;
    pause_ms(1);
  }
  printf("fine\n");
  return 0;
}
