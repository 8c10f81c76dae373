// Long replies that go from one program's buffer to the other's, as transfers of a wire.
//
// The requester sets FLAG_DIRECT, and posts a receive for each chunk before the request leaves. The reply is a DATA
// frame for each chunk, also if it is refused. So no transfer is ever unexpected: a provider would copy it, or stop
// reading from that peer. A wire without transfers carries the same frames with their payloads.
#pragma once

#include "protocol/endpoint.h"

static inline bool has_transfers(const struct peer *peer) { return peer->wire && peer->wire->transfers; }

// is_transfer reports whether the present wire carries the payload of a frame as a transfer.
static inline bool is_transfer(const struct peer *peer, const struct frame *frame) {
  return frame->flags & FLAG_DIRECT && frame->type == FRAME_DATA && has_transfers(peer);
}

// direct_lent_through reports whether the wire may still read a frame up to this number, or its payload.
static inline bool direct_lent_through(const struct peer *peer, uint64_t number) {
  return peer->wire && peer->wire->lent != 0 && peer->wire->lent <= number;
}

// direct_chunk returns the size of the chunk at an offset of an operation's reply.
static inline size_t direct_chunk(const struct operation *operation, size_t offset) {
  return smaller(DIRECT_CHUNK, operation->length - offset);
}

// direct_request queues the CTS or READ of an operation, and asks for a direct reply where that pays.
void direct_request(struct operation *operation, struct frame request);

// direct_reply queues the reply to a CTS or READ, in the form that the request has asked for.
void direct_reply(struct peer *peer, const struct frame *request, struct frame reply, const struct span *payload,
                  struct lender lender);

// direct_agrees reports whether a DATA frame has the form that an operation has asked for.
bool direct_agrees(const struct operation *operation, const struct frame *frame);

// direct_due reports whether a chunk waits for its receive to be posted.
bool direct_due(const struct peer *peer);

// direct_post posts the receives that the wire takes.
void direct_post(struct peer *peer);

// direct_rewind prepares for a wire that has no receives yet.
void direct_rewind(struct peer *peer);
