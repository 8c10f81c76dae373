#include "base/span.h"

#include <string.h>

bool span_from(struct span *span, const struct iovec *parts, size_t count) {
  if (count > SPAN_PARTS) return false;
  *span = (struct span){.count = count};
  for (size_t i = 0; i < count; i++) {
    span->parts[i] = parts[i];
    span->size += parts[i].iov_len;
  }
  return true;
}

struct span span_slice(const struct span *span, size_t offset, size_t size) {
  struct span slice = {0};
  for (size_t i = 0; i < span->count; i++) {
    const struct iovec part = span->parts[i];
    const size_t skip = smaller(offset, part.iov_len);
    const size_t take = smaller(part.iov_len - skip, size - slice.size);
    offset -= skip;
    if (take == 0) continue;
    slice.parts[slice.count++] = (struct iovec){.iov_base = (char *)part.iov_base + skip, .iov_len = take};
    slice.size += take;
  }
  return slice;
}

void span_fill(const struct span *span, const void *from, size_t size) {
  size_t done = 0;
  for (size_t i = 0; i < span->count; i++) {
    const size_t take = smaller(span->parts[i].iov_len, size - done);
    if (take > 0) memcpy(span->parts[i].iov_base, (const char *)from + done, take);
    done += take;
  }
}

size_t gather(void *to, size_t room, const struct iovec *parts, size_t count) {
  size_t done = 0;
  for (size_t i = 0; i < count && done < room; i++) {
    const size_t take = smaller(parts[i].iov_len, room - done);
    if (take > 0) memcpy((char *)to + done, parts[i].iov_base, take);
    done += take;
  }
  return done;
}
