#include "protocol/output.h"

#include <stdlib.h>

#include "protocol/direct.h"

enum {
  FRAME_WINDOW = 1024,  // unacknowledged frames at which operations are put off
  BATCH_PARTS = 32,     // of one write
};

struct outgoing {
  struct list node, borrowed;
  struct peer *peer;
  struct operation *operation;
  struct span payload;  // empty if it is in `copy`
  struct frame frame;
  char copy[];
};

static struct outgoing *outgoing_at(struct list *node) { return CONTAINER(node, struct outgoing, node); }

static struct list *after(const struct output *output, const struct list *node) {
  return node->next == &output->frames ? NULL : node->next;
}

void output_append(struct peer *peer, const struct frame *frame, const struct span *chunk, struct lender lender) {
  const bool lent = lender.operation || lender.region;
  struct outgoing *outgoing = allocate(sizeof *outgoing, lent ? 0 : chunk->size);
  outgoing->peer = peer;
  outgoing->operation = lender.operation;
  outgoing->frame = *frame;
  outgoing->frame.size = (uint32_t)chunk->size;
  outgoing->frame.number = ++peer->output.last;
  if (lent) {
    outgoing->payload = *chunk;
  } else {
    gather(outgoing->copy, chunk->size, chunk->parts, chunk->count);
  }
  if (lender.operation) lender.operation->references++;
  if (lender.region) list_add(lender.region, &outgoing->borrowed);
  list_add(&peer->output.frames, &outgoing->node);
  if (!peer->output.next) peer->output.next = &outgoing->node;
  peer_wake(peer);
}

void output_queue(struct peer *peer, struct frame frame, const struct span *payload, struct lender lender) {
  for (size_t offset = 0; !(frame.flags & FLAG_LAST); offset += CHUNK_LIMIT) {
    const struct span chunk = span_slice(payload, offset, CHUNK_LIMIT);
    if (offset + chunk.size == payload->size) frame.flags |= FLAG_LAST | (lender.operation ? FLAG_ACK_NOW : 0);
    output_append(peer, &frame, &chunk, lender);
    if (frame.type == FRAME_WRITE) {
      frame.target.offset += chunk.size;
      frame.length -= chunk.size;
    }
  }
}

void output_revoke(struct list *region) {
  EACH(at, region) {
    struct outgoing *outgoing = CONTAINER(at, struct outgoing, borrowed);
    const struct output *output = &outgoing->peer->output;
    if (output->next == &outgoing->node && output->offset > 0) peer_break(outgoing->peer);
    if (direct_lent_through(outgoing->peer, outgoing->frame.number)) {
      outgoing->peer->wire->transfers->abort(outgoing->peer->wire);
    }
    outgoing->frame.flags |= FLAG_REFUSED;
    outgoing->frame.size = 0;
    outgoing->payload = (struct span){0};
    list_remove(at);
  }
}

bool output_full(const struct peer *peer) { return peer->output.last - peer->output.acknowledged >= FRAME_WINDOW; }

void output_acknowledge(struct peer *peer) {
  peer->output.ack_due = true;
  peer_wake(peer);
}

static void drop_through(struct output *output, uint64_t number) {
  EACH(at, &output->frames) {
    struct outgoing *outgoing = outgoing_at(at);
    if (outgoing->frame.number > number) break;
    output->acknowledged = outgoing->frame.number;
    if (output->next == at) output->next = after(output, at);
    list_remove(at);
    list_remove(&outgoing->borrowed);
    if (outgoing->operation) operation_release(outgoing->operation);
    free(outgoing);
  }
}

bool output_confirm(struct peer *peer, const struct frame *frame) {
  struct output *output = &peer->output;
  if (frame->ack > output->written) return false;
  for (int lane = 0; lane < LANES; lane++) {
    struct credit *credit = &peer->credit[lane];
    const uint32_t more = frame->freed[lane] - credit->returned;
    if (more > INT32_MAX) continue;  // a repeated frame
    if (more > credit->spent - credit->returned) return false;
    credit->returned += more;
  }
  drop_through(output, frame->ack);
  if (!output->resumed) {
    peer->endpoint->statistics.resent += output->written - output->acknowledged;
    output->written = output->acknowledged;
    output->resumed = true;
    peer->replies.announced = output->acknowledged;
  }
  return true;
}

// control_due returns the type of the frame without a number that is to be sent, or 0.
static uint16_t control_due(const struct peer *peer) {
  const struct output *output = &peer->output;
  if (output->bye_ack_due) return FRAME_BYE_ACK;
  const bool listens = !peer->gone || !has_transfers(peer);  // such a wire stays when the peer has closed its end
  if (peer->endpoint->closing && !output->bye_sent && peer_settled(peer) && listens) return FRAME_BYE;
  return output->ack_due ? FRAME_ACK : 0;
}

bool output_pending(const struct peer *peer) {
  const struct output *output = &peer->output;
  if (peer->wire) return output->next || output->control_left > 0 || control_due(peer) || direct_due(peer);
  return !peer->gone && (output->next || output->ack_due || peer->endpoint->closing);
}

static void stamp(const struct peer *peer, struct frame *frame) {
  frame->ack = peer->received;
  for (int lane = 0; lane < LANES; lane++) frame->freed[lane] = peer->credit[lane].freed;
}

// told notes that a frame with the current stamp is on its way.
static void told(struct peer *peer) {
  peer->output.ack_due = false;
  peer->acknowledged = peer->received;
  for (int lane = 0; lane < LANES; lane++) peer->credit[lane].told = peer->credit[lane].freed;
}

static size_t write_parts(struct peer *peer, const struct iovec *parts, size_t count) {
  const ssize_t written = peer->wire->write(peer->wire, parts, count);
  if (written == WIRE_BROKEN) {
    peer_break(peer);
    return 0;
  }
  peer->endpoint->statistics.bytes[peer->wire->kind] += (size_t)written;
  return (size_t)written;
}

static bool write_control(struct peer *peer) {
  struct output *output = &peer->output;
  if (output->control_left == 0) {
    output->control = (struct frame){.type = control_due(peer)};
    if (!output->control.type) return false;
    output->bye_sent |= output->control.type == FRAME_BYE;
    output->bye_ack_due = false;
    output->control_left = sizeof output->control;
    stamp(peer, &output->control);
    told(peer);
  }
  const struct iovec rest = {(char *)(&output->control + 1) - output->control_left, output->control_left};
  const size_t written = write_parts(peer, &rest, 1);
  output->control_left -= written;
  return written > 0;
}

// size_on_wire is that of a frame without a payload that goes as a transfer.
static size_t size_on_wire(const struct peer *peer, const struct frame *frame) {
  return sizeof *frame + (is_transfer(peer, frame) ? 0 : frame->size);
}

// start_transfer reports whether a frame may be written: its transfer, if it has one, has to begin first.
static bool start_transfer(struct peer *peer, const struct outgoing *outgoing) {
  const struct frame *frame = &outgoing->frame;
  if (!is_transfer(peer, frame) || frame->number <= peer->output.transferred) return true;
  const void *from = outgoing->payload.size > 0 ? outgoing->payload.parts[0].iov_base : outgoing->copy;
  if (!peer->wire->transfers->send(peer->wire, from, frame->size)) return false;
  peer->output.transferred = frame->number;
  peer->endpoint->statistics.bytes[peer->wire->kind] += frame->size;
  return true;
}

// parts_of lists the bytes of a frame from an offset on, in at most 1 + SPAN_PARTS parts.
static size_t parts_of(struct outgoing *outgoing, size_t offset, struct iovec *parts) {
  if (is_transfer(outgoing->peer, &outgoing->frame)) {
    parts[0] = (struct iovec){&outgoing->frame, sizeof outgoing->frame};
    return 1;
  }
  const size_t own = sizeof outgoing->frame + outgoing->frame.size - outgoing->payload.size;
  size_t count = 0;
  if (offset < own) parts[count++] = (struct iovec){(char *)&outgoing->frame + offset, own - offset};
  if (outgoing->payload.size == 0) return count;
  const struct span rest = span_slice(&outgoing->payload, offset - smaller(offset, own), SIZE_MAX);
  for (size_t i = 0; i < rest.count; i++) parts[count++] = rest.parts[i];
  return count;
}

static void advance(struct peer *peer, size_t written) {
  struct output *output = &peer->output;
  while (written > 0 && output->next) {
    const struct frame *frame = &outgoing_at(output->next)->frame;
    const size_t step = smaller(written, size_on_wire(peer, frame) - output->offset);
    if (output->offset == 0) told(peer);
    written -= step;
    output->offset += step;
    if (output->offset < size_on_wire(peer, frame)) return;
    output->written = frame->number;
    output->next = after(output, output->next);
    output->offset = 0;
  }
}

// write_frames splits no frame between packets, unless it is longer than one.
static bool write_frames(struct peer *peer) {
  const struct output *output = &peer->output;
  struct iovec parts[BATCH_PARTS];
  size_t count = 0;
  size_t offset = output->offset;
  size_t room = has_transfers(peer) ? peer->wire->transfers->packet_size : SIZE_MAX;
  for (struct list *at = output->next; at && count + 1 + SPAN_PARTS <= BATCH_PARTS; at = after(output, at)) {
    struct outgoing *outgoing = outgoing_at(at);
    const size_t size = size_on_wire(peer, &outgoing->frame) - offset;
    if (count > 0 && (size > room || !start_transfer(peer, outgoing))) break;
    if (offset == 0) stamp(peer, &outgoing->frame);
    count += parts_of(outgoing, offset, parts + count);
    room -= smaller(room, size);
    offset = 0;
    if (outgoing->frame.number > peer->replies.announced) peer->replies.announced = outgoing->frame.number;
  }
  direct_post(peer);
  const size_t written = write_parts(peer, parts, count);
  advance(peer, written);
  return written > 0;
}

bool output_flush(struct peer *peer) {
  const struct output *output = &peer->output;
  bool wrote = false;
  direct_post(peer);
  while (peer->wire && !peer->broken) {
    const bool frames =
        output->resumed && output->next && output->control_left == 0 && start_transfer(peer, outgoing_at(output->next));
    if (!(frames ? write_frames(peer) : write_control(peer))) break;
    wrote = true;
  }
  return wrote;
}

void output_rewind(struct peer *peer) {
  struct output *output = &peer->output;
  output->next = after(output, &output->frames);
  output->offset = output->control_left = output->transferred = 0;
  output->resumed = output->bye_sent = output->bye_ack_due = output->ack_due = false;
}

void output_clear(struct peer *peer) { drop_through(&peer->output, UINT64_MAX); }
