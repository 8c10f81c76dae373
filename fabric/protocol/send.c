#include "protocol/send.h"

#include "protocol/direct.h"

static struct frame envelope(const struct request *request, uint16_t type) {
  struct frame frame = {.type = type, .length = request->buffer.size, .message = {request->tag, request->cq_data}};
  if (request->flags & FI_TAGGED) frame.flags |= FLAG_TAGGED;
  if (request->flags & FI_REMOTE_CQ_DATA) frame.flags |= FLAG_CQ_DATA;
  return frame;
}

static bool send_eagerly(const struct request *request) {
  const struct frame frame = envelope(request, FRAME_EAGER);
  struct credit *credit = &request->peer->credit[frame_lane(&frame)];
  const uint32_t cost = (uint32_t)request->buffer.size + CREDIT_OVERHEAD;
  if (credit->spent - credit->returned + cost > CREDIT_WINDOW) return false;
  credit->spent += cost;
  output_queue(request->peer, frame, &request->buffer, (struct lender){0});
  return true;
}

static void offer(struct operation *operation) {
  struct frame frame = envelope(&operation->request, FRAME_RTS);
  frame.id = operation_await(operation, FRAME_CTS);
  output_queue(operation->request.peer, frame, &(struct span){0}, (struct lender){0});
}

// offer_copy keeps a short message here. Many programs count on such a send to complete by itself.
static bool offer_copy(const struct request *request) {
  struct endpoint *endpoint = request->peer->endpoint;
  const struct span *message = &request->buffer;
  const size_t cost = sizeof(struct operation) + message->size;
  endpoint->buffer_full = !fits(endpoint->buffered, cost, endpoint->buffer_limit);
  if (endpoint->buffer_full) return false;
  struct operation *operation = operation_new(endpoint, request, message->size);
  gather(operation->copy, message->size, message->parts, message->count);
  operation->request.buffer = span_of(operation->copy, message->size);
  operation->internal = true;
  operation->buffered = cost;
  endpoint->buffered += cost;
  offer(operation);
  return true;
}

int send_message(const struct request *request) {
  struct peer *peer = request->peer;
  if (output_full(peer)) return -FI_EAGAIN;
  if (request->buffer.size <= EAGER_LIMIT) {
    // Untagged ones wait for credit, so that they complete in order. MPI always has buffers for them.
    const bool tagged = request->flags & FI_TAGGED;
    if (send_eagerly(request) || (tagged && offer_copy(request))) {
      operation_complete_now(peer->endpoint, request);
      return 0;
    }
    if (!tagged || request->flags & FI_INJECT) {
      if (!peer->wire) output_acknowledge(peer);  // credit may have been lost with the last wire
      return -FI_EAGAIN;
    }
  } else if (peer->direct && request->buffer.size <= LONG_EAGER_LIMIT && send_eagerly(request)) {
    operation_complete_now(peer->endpoint, request);
    return 0;
  }
  offer(operation_new(peer->endpoint, request, 0));
  return 0;
}

bool send_cleared(struct peer *peer, const struct frame *frame) {
  struct operation *operation = operation_awaiting(peer, frame->send, FRAME_CTS);
  if (!operation || frame->length > operation->request.buffer.size) return false;
  const struct span payload = span_slice(&operation->request.buffer, 0, frame->length);
  const struct frame reply = {.type = FRAME_DATA, .id = frame->id};
  direct_reply(peer, frame, reply, &payload, (struct lender){.operation = operation});
  operation_answered(operation);
  return true;
}
