#include "protocol/input.h"

#include <stdlib.h>
#include <string.h>

#include "protocol/atomic.h"
#include "protocol/direct.h"
#include "protocol/match.h"
#include "protocol/rma.h"
#include "protocol/send.h"

enum {
  READS_IN_A_ROW = 64,  // then other peers have their turn
  ACK_EVERY = 64,       // frames
};

struct input {
  struct frame frame;
  bool in_payload;  // of `frame`
  size_t stored;    // of a bulk payload
  size_t end;       // of the bytes from a stream that have not been handled
  size_t room;
  char bytes[];
};

// Bytes that have not been handled.
struct unread {
  const char *bytes;
  size_t size;
};

enum step { NEEDS_BYTES, AWAITS_TRANSFER, GOES_ON, INVALID };

struct input *input_new(size_t payload) {
  struct input *input = allocate(sizeof *input, sizeof(struct frame) + payload);
  input->room = sizeof(struct frame) + payload;
  return input;
}

static void skip(struct unread *unread, size_t size) {
  unread->bytes += size;
  unread->size -= size;
}

static bool repeated(const struct peer *peer) { return peer->input->frame.number <= peer->received; }

// bulk_target tells where the rest of a bulk payload goes: nowhere, if the span is empty. It is asked
// for each piece, as the program may close a region in between.
static bool bulk_target(const struct peer *peer, struct span *rest) {
  const struct frame *frame = &peer->input->frame;
  struct span target = {0};
  if (!repeated(peer)) {
    if (frame->type == FRAME_WRITE) {
      rma_write_target(peer, frame, &target);
    } else if (!operation_data_target(peer, frame, &target)) {
      return false;
    }
  }
  *rest = span_slice(&target, peer->input->stored, frame->size - peer->input->stored);
  return true;
}

static bool dispatch(struct peer *peer, const struct frame *frame, const void *payload) {
  switch (frame->type) {
    case FRAME_EAGER:
    case FRAME_RTS: return match_arrival(peer, frame, payload);
    case FRAME_CTS: return send_cleared(peer, frame);
    case FRAME_DATA: return operation_data(peer, frame);
    case FRAME_WRITE: rma_serve_write(peer, frame); return true;
    case FRAME_READ: rma_serve_read(peer, frame); return true;
    case FRAME_ATOMIC: return atomic_serve(peer, frame, payload);
    default: return false;
  }
}

static enum step finish_frame(struct peer *peer, const void *payload) {
  const struct frame *frame = &peer->input->frame;
  peer->input->in_payload = false;
  if (repeated(peer)) return GOES_ON;
  if (!dispatch(peer, frame, payload)) return INVALID;
  peer->received++;
  list_add(&peer->endpoint->owed, &peer->owed);
  if (frame->flags & FLAG_ACK_NOW || peer->received - peer->acknowledged >= ACK_EVERY) output_acknowledge(peer);
  return GOES_ON;
}

static enum step take_header(struct peer *peer, struct unread *unread) {
  struct input *input = peer->input;
  struct frame *frame = &input->frame;
  if (unread->size < sizeof *frame) return NEEDS_BYTES;
  memcpy(frame, unread->bytes, sizeof *frame);
  if (!frame_valid(frame) || frame->number > peer->received + 1) return INVALID;
  const bool transfer = is_transfer(peer, frame);
  if (direct_lent_through(peer, frame->ack) || (transfer && peer->wire->arrived == 0)) return AWAITS_TRANSFER;
  if (!output_confirm(peer, frame)) return INVALID;
  skip(unread, sizeof *frame);
  if (transfer) {
    peer->wire->arrived--;
    return repeated(peer) ? INVALID : finish_frame(peer, NULL);
  }
  if (frame->type == FRAME_BYE) peer->gone = peer->output.bye_ack_due = true;
  if (frame->type == FRAME_BYE_ACK) {
    peer->gone |= peer->output.bye_sent;
    output_flush(peer);  // the answer to its own BYE
    peer_break(peer);
  }
  input->in_payload = frame_numbered(frame);
  input->stored = 0;
  return GOES_ON;
}

static enum step take_payload(struct peer *peer, struct unread *unread) {
  struct input *input = peer->input;
  const char *bytes = unread->bytes;
  const size_t wanted = input->frame.size - input->stored;
  const size_t size = smaller(unread->size, wanted);
  if (frame_bulk(&input->frame)) {
    struct span rest;
    if (!bulk_target(peer, &rest)) return INVALID;
    span_fill(&rest, bytes, size);
    input->stored += size;
  } else if (size < wanted) {
    return NEEDS_BYTES;
  }
  skip(unread, size);
  return size < wanted ? NEEDS_BYTES : finish_frame(peer, bytes);
}

static enum step take_frames(struct peer *peer, struct unread *unread) {
  enum step step = GOES_ON;
  while (step == GOES_ON && !peer->broken) {
    step = peer->input->in_payload ? take_payload(peer, unread) : take_header(peer, unread);
  }
  if (step == INVALID) peer_break(peer);
  return step;
}

// take_buffered handles the bytes from a stream. Their buffer grows for the first long eager message.
static void take_buffered(struct peer *peer) {
  struct input *input = peer->input;
  struct unread unread = {input->bytes, input->end};
  take_frames(peer, &unread);
  if (unread.bytes != input->bytes) memmove(input->bytes, unread.bytes, unread.size);
  input->end = unread.size;
  if (input->in_payload && !frame_bulk(&input->frame) && input->frame.size > input->room) {
    input->room = sizeof input->frame + LONG_EAGER_LIMIT;
    peer->input = allocated(realloc(input, sizeof *input + input->room));
  }
}

size_t input_take(struct peer *peer, const void *packet, size_t size) {
  struct unread unread = {packet, size};
  if (take_frames(peer, &unread) == NEEDS_BYTES && unread.size > 0) peer_break(peer);
  if (output_pending(peer)) peer_wake(peer);
  return peer->broken ? size : size - unread.size;
}

// next_read returns where the next bytes go, and the count that they add to.
static size_t *next_read(const struct peer *peer, struct iovec *room) {
  struct input *input = peer->input;
  *room = (struct iovec){input->bytes + input->end, input->room - input->end};
  if (!frame_bulk(&input->frame)) return &input->end;
  struct span rest;
  if (input->in_payload && bulk_target(peer, &rest) && rest.size > 0) {
    *room = rest.parts[0];
    return &input->stored;
  }
  if (!input->in_payload && !(input->frame.flags & FLAG_LAST)) {  // spares the next chunk a copy
    room->iov_len = sizeof input->frame - input->end;
  }
  return &input->end;
}

bool input_read(struct peer *peer) {
  bool got = false;
  for (int reads = 0; reads < READS_IN_A_ROW && !peer->broken; reads++) {
    struct iovec room;
    size_t *count = next_read(peer, &room);
    const ssize_t size = peer->wire->read(peer->wire, room.iov_base, room.iov_len);
    if (size == WIRE_BROKEN) peer_break(peer);
    if (size <= 0) break;
    got = true;
    *count += (size_t)size;
    take_buffered(peer);
    if ((size_t)size < room.iov_len || (!peer->input->in_payload && peer->output.ack_due)) break;
  }
  if (got && output_pending(peer)) peer_wake(peer);
  return got;
}
