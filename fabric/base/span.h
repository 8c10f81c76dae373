// A buffer in a few parts.
#pragma once

#include <sys/uio.h>

#include "base/base.h"

enum { SPAN_PARTS = 4 };

struct span {
  size_t size;
  size_t count;
  struct iovec parts[SPAN_PARTS];
};

static inline struct span span_of(const void *start, size_t size) {
  return (struct span){.size = size, .count = 1, .parts = {{.iov_base = (void *)start, .iov_len = size}}};
}

// span_from fails if there are too many parts.
bool span_from(struct span *span, const struct iovec *parts, size_t count);

// span_slice returns at most `size` bytes from `offset` on, without empty parts.
struct span span_slice(const struct span *span, size_t offset, size_t size);

// span_fill copies as much of `from` into the span as fits.
void span_fill(const struct span *span, const void *from, size_t size);

// gather copies at most `room` bytes of some parts to `to`, and returns their number.
size_t gather(void *to, size_t room, const struct iovec *parts, size_t count);
