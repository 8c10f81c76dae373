// All that the protocol knows of a transport: a stream of bytes that may break at any moment.
#pragma once

#include <sys/types.h>
#include <sys/uio.h>

#include "base/list.h"

enum wire_kind { WIRE_SOCKET, WIRE_SHM, WIRE_VERBS, WIRE_KINDS };

enum { WIRE_BROKEN = -1 };

// No call blocks. read and write return a number of bytes, which may be 0, or WIRE_BROKEN.
struct wire {
  enum wire_kind kind;
  ssize_t (*write)(struct wire *wire, const struct iovec *parts, size_t count);
  ssize_t (*read)(struct wire *wire, void *to, size_t room);
  void (*close)(struct wire *wire);  // frees it
  struct peer *peer;
  struct list polled;  // a wire without a descriptor is on a list while it may have bytes
};
