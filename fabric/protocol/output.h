// The frames for a peer. Each is kept until the peer's provider has acknowledged it: what a wire or a
// device has accepted does not count.
#pragma once

#include "protocol/operation.h"

struct output {
  struct list frames;
  struct list *next;                     // to be written; NULL if all are
  size_t offset;                         // how much of it is
  uint64_t last, written, acknowledged;  // numbers: given out; on a wire in full; received by the peer
  uint64_t transferred;                  // the last frame whose payload the present wire has got as a transfer

  struct frame control;  // one without a number
  size_t control_left;
  bool ack_due, bye_sent, bye_ack_due;
  bool resumed;  // the peer has said over this wire what it has
};

// Who keeps a payload in place. With neither the payload is copied.
struct lender {
  struct operation *operation;  // does not complete before the peer has the payload
  struct list *region;          // see output_revoke
};

// output_queue sends a payload in as many frames as it takes.
void output_queue(struct peer *peer, struct frame frame, const struct span *payload, struct lender lender);

// output_append queues one frame.
void output_append(struct peer *peer, const struct frame *frame, const struct span *chunk, struct lender lender);

// output_revoke turns the frames that point into a region into refusals.
void output_revoke(struct list *region);

// output_full reports whether new operations have to wait for acknowledgements.
bool output_full(const struct peer *peer);

// output_acknowledge has a frame sent soon, be it only an ACK.
void output_acknowledge(struct peer *peer);

// output_confirm takes the `ack` and `freed` of a frame; false if they exceed what was sent.
bool output_confirm(struct peer *peer, const struct frame *frame);

// output_pending reports whether there is something to write, or to get a wire for.
bool output_pending(const struct peer *peer);

// output_flush writes what the wire takes, if there is one, and reports whether that was anything.
bool output_flush(struct peer *peer);

// output_rewind prepares for another wire.
void output_rewind(struct peer *peer);

void output_clear(struct peer *peer);
