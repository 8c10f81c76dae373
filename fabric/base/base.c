#include "base/base.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

static _Noreturn void fatal(const char *what) {
  (void)fprintf(stderr, "lampause fabric: %s: %m\n", what);
  abort();
}

void *allocated(void *memory) {
  if (!memory) fatal("the rank needs more memory for its messages");
  return memory;
}

void *allocate(size_t size, size_t extra) { return memset(allocated(malloc(size + extra)), 0, size); }

uint64_t clock_now(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (uint64_t)now.tv_sec * SECOND + (uint64_t)now.tv_nsec / 1000;
}

uint64_t random_number(void) {
  uint64_t number = 0;
  while (getrandom(&number, sizeof number, 0) < 0) {
    if (errno != EINTR) fatal("getrandom");
  }
  return number;
}
