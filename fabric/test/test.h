// What all tests use.
#pragma once

#include "base/base.h"

#define CHECK(condition) check(condition, #condition, __FILE__, __LINE__)
#define RUN(test) (begin(#test, 1), (test)())

_Noreturn void failed(const char *text, const char *file, int line);

static inline void check(bool holds, const char *text, const char *file, int line) {
  if (!holds) failed(text, file, line);
}

// begin names the test for the report of a failure, and seeds `below`.
void begin(const char *name, uint64_t seed);
size_t below(size_t limit);

// pattern returns exactly `size` bytes, so that the sanitizer sees any access beyond them.
char *pattern(uint64_t number, size_t size);
bool has_pattern(const void *bytes, uint64_t number, size_t size);
