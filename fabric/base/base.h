// Memory, the clock and random numbers.
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define CONTAINER(pointer, type, member) ((type *)(void *)((char *)(pointer)-offsetof(type, member)))
#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

enum { KILOBYTE = 1024, MEGABYTE = 1024 * 1024 };
enum { MILLISECOND = 1000, SECOND = 1000 * 1000 };  // all times are in microseconds

static inline size_t smaller(size_t a, size_t b) { return a < b ? a : b; }

// fits reports whether `size` bytes at `offset` lie within `limit` bytes. It cannot overflow.
static inline bool fits(uint64_t offset, uint64_t size, uint64_t limit) {
  return offset <= limit && size <= limit - offset;
}

// allocated returns its argument. For NULL it ends the process: MPI cannot go on without a message.
void *allocated(void *memory) __attribute__((returns_nonnull));

// allocate returns `size` zeroed bytes, followed by `extra` bytes that are not initialised.
void *allocate(size_t size, size_t extra) __attribute__((returns_nonnull));

// clock_now may jump at a restart, so no time is kept over a checkpoint.
uint64_t clock_now(void);

// random_number comes from the kernel, so that a rollback does not repeat it.
uint64_t random_number(void);
