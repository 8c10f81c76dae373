#include "test/test.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *current = "";
static uint64_t current_seed, state;

void failed(const char *text, const char *file, int line) {
  (void)fprintf(stderr, "%s:%d: %s, seed %" PRIu64 ": want %s\n", file, line, current, current_seed, text);
  abort();
}

void begin(const char *name, uint64_t seed) {
  current = name;
  state = current_seed = seed;
}

static uint64_t next(uint64_t number) { return number * 6364136223846793005U + 1; }

size_t below(size_t limit) {
  state = next(state);
  return (state >> 33) % limit;
}

char *pattern(uint64_t number, size_t size) {
  char *bytes = allocate(0, size);
  size_t at = 0;
  for (number = next(number); at + sizeof number <= size; at += sizeof number, number = next(number)) {
    memcpy(bytes + at, &number, sizeof number);
  }
  memcpy(bytes + at, &number, size - at);
  return bytes;
}

bool has_pattern(const void *bytes, uint64_t number, size_t size) {
  char *wanted = pattern(number, size);
  const bool same = memcmp(bytes, wanted, size) == 0;
  free(wanted);
  return same;
}
