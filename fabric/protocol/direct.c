#include "protocol/direct.h"

static struct operation *operation_at(const struct list *node) { return CONTAINER(node, struct operation, node); }

void direct_request(struct operation *operation, struct frame request) {
  struct peer *peer = operation->request.peer;
  struct replies *replies = &peer->replies;
  if (peer->direct && operation->length > LONG_EAGER_LIMIT && operation->request.buffer.count == 1) {
    request.flags |= FLAG_DIRECT;
    operation->asked = peer->output.last + 1;
    list_add(&replies->operations, &operation->node);
    if (!replies->next) replies->next = &operation->node;
  }
  output_queue(peer, request, &(struct span){0}, (struct lender){0});
}

void direct_reply(struct peer *peer, const struct frame *request, struct frame reply, const struct span *payload,
                  struct lender lender) {
  if (!(request->flags & FLAG_DIRECT)) {
    output_queue(peer, reply, payload, lender);
    return;
  }
  reply.flags |= FLAG_DIRECT;
  for (size_t offset = 0; !(reply.flags & FLAG_LAST); offset += DIRECT_CHUNK) {
    const struct span chunk = span_slice(payload, offset, DIRECT_CHUNK);
    if (request->length - offset <= DIRECT_CHUNK) reply.flags |= FLAG_LAST | (lender.operation ? FLAG_ACK_NOW : 0);
    output_append(peer, &reply, &chunk, chunk.count == 1 ? lender : (struct lender){0});  // a transfer has one part
  }
}

bool direct_agrees(const struct operation *operation, const struct frame *frame) {
  if (!(frame->flags & FLAG_DIRECT)) return !operation->asked;
  const size_t chunk = direct_chunk(operation, operation->done);
  const bool last = operation->done + chunk == operation->length;
  return operation->request.peer->replies.operations.next == &operation->node &&
         frame->size == (frame->flags & FLAG_REFUSED ? 0 : chunk) && last == ((frame->flags & FLAG_LAST) != 0);
}

// A receive whose request waits behind a transfer of ours could take the provider's last entry, which the peer's
// transfer needs before ours can begin.
bool direct_due(const struct peer *peer) {
  const struct replies *replies = &peer->replies;
  return has_transfers(peer) && replies->next && operation_at(replies->next)->asked <= replies->announced;
}

void direct_post(struct peer *peer) {
  struct replies *replies = &peer->replies;
  while (direct_due(peer) && !peer->broken) {
    const struct operation *operation = operation_at(replies->next);
    const size_t size = direct_chunk(operation, replies->offset);
    char *to = peer->endpoint->closing ? NULL : (char *)operation->request.buffer.parts[0].iov_base + replies->offset;
    if (!peer->wire->transfers->receive(peer->wire, to, size)) return;
    output_acknowledge(peer);  // any packet tells the peer
    replies->offset += size;
    if (replies->offset < operation->length) continue;
    replies->next = replies->next->next == &replies->operations ? NULL : replies->next->next;
    replies->offset = 0;
  }
}

void direct_rewind(struct peer *peer) {
  struct replies *replies = &peer->replies;
  replies->next = list_empty(&replies->operations) ? NULL : replies->operations.next;
  replies->offset = replies->next ? operation_at(replies->next)->done : 0;
  replies->announced = 0;
}
