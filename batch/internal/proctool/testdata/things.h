// Programs of many things: small kinds of kernel state that are checked one by
// one, so that the one that is lost is named.
//
// Each thing is put into its first state. The program says "step 1" and waits
// for a file named "go". Begins that with a "c", it puts everything into the
// second state, says "step 2", and waits to be taken back. Otherwise it says of
// each thing whether it is "kept" as it was first, and ends.
//
// Arguments are the names of the things to try. Without, it tries all but those
// that say `alone`: a checkpoint refuses them, or they disturb the others. The
// argument -NAME leaves out one more.
#include "fixture.h"
#include <fcntl.h>
#include <pthread.h>
#include <string.h>

struct thing {
  const char *name;
  int (*put)(int first, const struct thing *t); // into its first or second state; 0: not possible here
  int (*is)(int first, const struct thing *t);  // whether it is as put has left it
  enum { ONCE, EACH, ALONE } how;               // EACH: every thread has its own
  const void *what;                             // for functions that several things share
  int absent;
};

// FN is a function that returns an expression of `first`.
#define FN(...) ({ int fn_(int first, const struct thing *t) { (void)first, (void)t; return __VA_ARGS__; } fn_; })

static char mode(void) { // 0: no order yet
  char c = 0;
  int fd = open("go", O_RDONLY | O_CLOEXEC);
  if (fd >= 0 && read(fd, &c, 1) != 1) c = 0;
  if (fd >= 0) close(fd);
  return c;
}

static int chosen(struct thing *t, char **names) {
  for (; *names && **names == '-'; names++)
    if (!strcmp(*names + 1, t->name)) return 0;
  if (!*names) return t->how != ALONE;
  for (; *names; names++)
    if (!strcmp(*names, t->name)) return 1;
  return 0;
}

static struct {
  struct thing *things;
  int n;
  pthread_barrier_t steps;
} second;

static void put_all(struct thing *things, int n, int first, int each, const char *who) {
  for (struct thing *t = things; t < things + n; t++) {
    if (t->absent || (each && t->how != EACH)) continue;
    if (!t->put(first, t) || !t->is(first, t)) {
      if (first) t->absent = 1;
      // A rollback takes back what is in the output.
      fprintf(first ? stdout : stderr, "%s%s: %s\n", t->name, who, first ? "not possible here" : "cannot be changed");
    }
  }
}

static void check_all(struct thing *things, int n, int each, const char *who) {
  for (struct thing *t = things; t < things + n; t++)
    if (!t->absent && (!each || t->how == EACH)) printf("%s%s: %s\n", t->name, who, t->is(1, t) ? "kept" : "lost");
}

static void *second_thread(void *arg) {
  const char *who = " of a thread";
  put_all(second.things, second.n, 1, 1, who);
  pthread_barrier_wait(&second.steps);
  char m;
  while (!(m = mode())) pause_ms(2);
  pthread_barrier_wait(&second.steps);
  if (m == 'c') put_all(second.things, second.n, 0, 1, who);
  else check_all(second.things, second.n, 1, who);
  pthread_barrier_wait(&second.steps);
  return arg;
}

static int try_things(struct thing *all, int n, char **names) {
  struct thing things[n], copy[n];
  int m = 0;
  for (int i = 0; i < n; i++)
    if (chosen(&all[i], names)) things[m++] = all[i];
  memcpy(copy, things, sizeof things);
  second.things = copy, second.n = m;
  pthread_t t;
  pthread_barrier_init(&second.steps, NULL, 2);
  need(!pthread_create(&t, NULL, second_thread, NULL));
  pthread_barrier_wait(&second.steps);
  put_all(things, m, 1, 0, "");
  step(1);
  char order;
  while (!(order = mode())) pause_ms(2);
  if (order == 'c') put_all(things, m, 0, 0, "");
  else check_all(things, m, 0, "");
  pthread_barrier_wait(&second.steps);
  pthread_barrier_wait(&second.steps);
  if (order == 'c') {
    step(2);
    for (;;) pause_ms(1000);
  }
  pthread_join(t, NULL);
  printf("fine\n");
  return 0;
}
