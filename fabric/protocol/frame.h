// What peers send each other: a header of 64 bytes in the host's byte order, and a payload.
#pragma once

#include "base/base.h"

#ifndef DIRECT_CHUNK_KB  // tests have small ones
#define DIRECT_CHUNK_KB 8192
#endif

enum {
  PROTOCOL_VERSION = 1,
  EAGER_LIMIT = 16 * KILOBYTE,     // longer messages wait for their receive
  CHUNK_LIMIT = 256 * KILOBYTE,    // longer transfers are split, so that a broken wire repeats little
  CREDIT_WINDOW = 512 * KILOBYTE,  // of a peer's unmatched eager messages, for each lane
  CREDIT_OVERHEAD = 128,           // what a message costs beyond its bytes

  // For the peers of direct.h.
  LONG_EAGER_LIMIT = 65 * KILOBYTE,           // up to here two copies cost less than a rendezvous
  DIRECT_CHUNK = DIRECT_CHUNK_KB * KILOBYTE,  // is pinned while it is transferred
};

#define LONGEST_MESSAGE ((size_t)1 << 40)

enum frame_type {
  FRAME_ACK = 1,  // not numbered: nothing but `ack` and `freed`
  FRAME_BYE,      // not numbered: the sender closes its endpoint
  FRAME_BYE_ACK,  // not numbered: the answer, on which it closes the wire
  FRAME_EAGER,    // a whole message
  FRAME_RTS,      // ready to send: the envelope of a message
  FRAME_CTS,      // clear to send: it has been matched
  FRAME_DATA,     // a chunk of the reply to CTS, READ, WRITE or ATOMIC
  FRAME_WRITE,    // a chunk for a registered region
  FRAME_READ,
  FRAME_ATOMIC,  // its payload is a struct operands
};

enum frame_flag {
  FLAG_TAGGED = 1,
  FLAG_CQ_DATA = 2,  // message.cq_data is set
  FLAG_LAST = 4,     // the last chunk
  FLAG_REFUSED = 8,  // the region does not allow the access
  FLAG_ACK_NOW = 16,
  FLAG_DIRECT = 32,  // CTS, READ and their DATA: see direct.h
};

// Untagged and tagged messages are matched and limited apart.
enum lane { LANE_UNTAGGED, LANE_TAGGED, LANES };

struct frame {
  uint32_t size;  // of the payload
  uint16_t type;
  uint16_t flags;
  uint64_t number;        // from 1, for each direction of a pair
  uint64_t ack;           // the last number that the sender has received
  uint32_t freed[LANES];  // all credit that the sender has given back, modulo 2^32
  uint64_t id;            // the sender's operation that awaits a reply; in DATA the receiver's
  uint64_t length;        // RTS: of the message; WRITE: from here to the end; else of the reply
  union {
    struct {
      uint64_t tag, cq_data;
    } message;      // EAGER, RTS
    uint64_t send;  // CTS: the id in the RTS
    struct {
      uint64_t key, offset;
    } target;  // WRITE, READ, ATOMIC
  };
};
_Static_assert(sizeof(struct frame) == 64, "the header has no padding");

struct operands {
  uint64_t value, compare;
  uint32_t op, datatype;  // as libfabric numbers them
};

static inline enum lane frame_lane(const struct frame *frame) {
  return frame->flags & FLAG_TAGGED ? LANE_TAGGED : LANE_UNTAGGED;
}

static inline bool frame_numbered(const struct frame *frame) { return frame->type >= FRAME_EAGER; }

// frame_bulk reports whether the payload is read straight into the program's memory.
static inline bool frame_bulk(const struct frame *frame) {
  return frame->type == FRAME_DATA || frame->type == FRAME_WRITE;
}

// frame_valid checks all that can be told from the header alone.
bool frame_valid(const struct frame *frame);
