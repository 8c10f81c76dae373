// All that the protocol knows of a transport: a stream of bytes that may break at any moment.
#pragma once

#include <sys/types.h>
#include <sys/uio.h>

#include "base/list.h"

enum wire_kind { WIRE_SOCKET, WIRE_SHM, WIRE_VERBS, WIRE_SITE, WIRE_KINDS };

enum { WIRE_BROKEN = -1 };

struct wire;

// A wire that has these carries packets instead of a stream, and passes them to input_take. Long replies go
// beside the packets, from one program's buffer to the other's. Such transfers are matched in their order.
struct transfers {
  size_t packet_size;  // a write of up to this size is taken whole or not at all

  // Both return false if the caller has to try again later. `to` is NULL to discard the bytes. `send` waits
  // until the other side has posted the receive, of which any later packet tells.
  bool (*receive)(struct wire *wire, void *to, size_t size);
  bool (*send)(struct wire *wire, const void *from, size_t size);

  // abort breaks the wire. When it returns, no transfer touches memory any more.
  void (*abort)(struct wire *wire);
};

// No call blocks. read and write return a number of bytes, which may be 0, or WIRE_BROKEN.
struct wire {
  enum wire_kind kind;
  ssize_t (*write)(struct wire *wire, const struct iovec *parts, size_t count);
  ssize_t (*read)(struct wire *wire, void *to, size_t room);
  void (*close)(struct wire *wire);  // frees it
  struct peer *peer;
  struct list polled;  // a wire without a descriptor is on a list while it may have bytes

  const struct transfers *transfers;  // NULL for a stream
  size_t arrived;                     // finished receives whose frames have not been read
  uint64_t lent;                      // the first frame that a send may still read; 0: none
};
