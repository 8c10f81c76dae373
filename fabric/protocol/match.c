#include "protocol/match.h"

#include <stdlib.h>
#include <string.h>

#include "protocol/direct.h"

enum { PART_ALIGNMENT = 8 };  // of messages that share a buffer

struct message {
  struct list node, of_peer, offer;  // while it is unexpected
  struct peer *peer;
  struct operation *prefetch;
  const void *claimed_by;
  const void *payload;
  struct frame frame;
  char copy[];
};

static enum lane lane_of(const struct request *request) {
  return request->flags & FI_TAGGED ? LANE_TAGGED : LANE_UNTAGGED;
}

static bool matches(const struct request *request, const struct message *message) {
  return (!request->peer || request->peer == message->peer) &&
         ((request->tag ^ message->frame.message.tag) & ~request->ignore) == 0;
}

static void describe(struct operation *receive, const struct message *message) {
  receive->request.peer = message->peer;
  receive->request.tag = message->frame.message.tag;
  receive->request.cq_data = message->frame.message.cq_data;
  if (message->frame.flags & FLAG_CQ_DATA) receive->request.flags |= FI_REMOTE_CQ_DATA;
  receive->length = message->frame.length;
}

// next_part returns a receive for the next message in a buffer for many.
static struct operation *next_part(struct operation *parent, size_t length) {
  const struct span *buffer = &parent->request.buffer;
  struct operation *part = operation_new(parent->endpoint, &parent->request, 0);
  part->parent = parent;
  part->request.flags &= ~FI_MULTI_RECV;
  length = smaller(length, buffer->size - parent->done);
  part->request.buffer = span_of((char *)buffer->parts[0].iov_base + parent->done, length);
  parent->done += (length + PART_ALIGNMENT - 1) / PART_ALIGNMENT * PART_ALIGNMENT;
  if (parent->done < buffer->size && buffer->size - parent->done >= parent->endpoint->multi_minimum) {
    parent->references++;
  } else {
    list_remove(&parent->node);
  }
  return part;
}

static void return_credit(const struct message *message) {
  struct credit *credit = &message->peer->credit[frame_lane(&message->frame)];
  credit->freed += message->frame.size + CREDIT_OVERHEAD;
  if (credit->freed - credit->told >= CREDIT_WINDOW / 4) output_acknowledge(message->peer);
}

static void fetch(struct operation *receive, const struct message *message) {
  const struct frame clear = {.type = FRAME_CTS,
                              .id = operation_await(receive, FRAME_DATA),
                              .length = receive->length,
                              .send = message->frame.id};
  direct_request(receive, clear);
}

static size_t prefetch_cost(const struct message *message) { return sizeof(struct operation) + message->frame.length; }

// prefetch fetches the next short messages that had no credit. Else each would take a round trip, and a
// receiver that has fallen behind would never catch up.
static void prefetch(struct peer *peer) {
  if (peer->prefetched > CREDIT_WINDOW / 2) return;
  EACH(at, &peer->offers) {
    struct message *message = CONTAINER(at, struct message, offer);
    if (peer->prefetched + prefetch_cost(message) > CREDIT_WINDOW) return;
    peer->prefetched += prefetch_cost(message);
    list_remove(at);
    struct operation *ahead = operation_new(peer->endpoint, &(struct request){.peer = peer}, message->frame.length);
    ahead->length = message->frame.length;
    ahead->request.buffer = span_of(ahead->copy, ahead->length);
    ahead->references++;
    message->prefetch = ahead;
    fetch(ahead, message);
  }
}

// deliver gives a message to a receive, and reports whether that stays posted.
static bool deliver(struct operation *posted, const struct message *message) {
  const struct frame *frame = &message->frame;
  struct operation *receive = posted->request.flags & FI_MULTI_RECV ? next_part(posted, frame->length) : posted;
  list_remove(&receive->node);
  const bool stays = posted->node.next != NULL;
  describe(receive, message);
  receive->length = smaller(frame->length, receive->request.buffer.size);
  receive->overflow = frame->length - receive->length;
  if (receive->overflow > 0) receive->error = FI_ETRUNC;
  if (frame->type == FRAME_EAGER) {
    span_fill(&receive->request.buffer, message->payload, frame->size);
    return_credit(message);
    operation_release(receive);
  } else if (message->prefetch) {
    message->peer->prefetched -= prefetch_cost(message);
    message->prefetch->heir = receive;
    operation_release(message->prefetch);
  } else {
    fetch(receive, message);
  }
  return stays;
}

static bool deliver_unexpected(struct operation *posted, struct message *message) {
  list_remove(&message->node);
  list_remove(&message->of_peer);
  list_remove(&message->offer);
  const bool stays = deliver(posted, message);
  if (!message->peer->endpoint->closing) prefetch(message->peer);
  free(message);
  return stays;
}

static struct operation *discarding_receive(struct endpoint *endpoint) {
  struct operation *receive = operation_new(endpoint, &(struct request){.flags = FI_RECV}, 0);
  receive->internal = true;
  return receive;
}

static struct message *find_unexpected(struct endpoint *endpoint, const struct request *request) {
  struct peer *peer = request->peer;
  const struct list *messages = &(peer ? peer->unexpected : endpoint->unexpected)[lane_of(request)];
  EACH(at, messages) {
    struct message *message = peer ? CONTAINER(at, struct message, of_peer) : CONTAINER(at, struct message, node);
    if (matches(request, message)) return message;
  }
  return NULL;
}

// probe reports a message without receiving it, or that there is none.
static void probe(struct endpoint *endpoint, const struct request *request, struct message *message) {
  struct operation *report = operation_new(endpoint, request, 0);
  report->request.buffer = (struct span){0};
  if (!message) {
    report->error = FI_ENOMSG;
  } else {
    describe(report, message);
    if (request->flags & FI_DISCARD) {
      deliver_unexpected(discarding_receive(endpoint), message);
    } else if (request->flags & FI_CLAIM) {
      message->claimed_by = request->context;
      list_remove(&message->of_peer);
      list_remove(&message->node);
      list_add(&endpoint->claimed, &message->node);
    }
  }
  operation_release(report);
}

static int receive_claimed(struct endpoint *endpoint, const struct request *request) {
  EACH(at, &endpoint->claimed) {
    struct message *message = CONTAINER(at, struct message, node);
    if (message->claimed_by != request->context) continue;
    if (request->flags & FI_DISCARD) {
      probe(endpoint, request, message);
    } else {
      deliver_unexpected(operation_new(endpoint, request, 0), message);
    }
    return 0;
  }
  return -FI_ENOMSG;
}

int match_receive(struct endpoint *endpoint, const struct request *request) {
  if ((request->flags & (FI_PEEK | FI_CLAIM)) == FI_CLAIM) return receive_claimed(endpoint, request);
  struct message *message = find_unexpected(endpoint, request);
  if (request->flags & FI_PEEK) {
    probe(endpoint, request, message);
    return 0;
  }
  struct operation *receive = operation_new(endpoint, request, 0);
  list_add(&endpoint->posted[lane_of(request)], &receive->node);
  while (message && deliver_unexpected(receive, message)) message = find_unexpected(endpoint, request);
  return 0;
}

static void cancel(struct operation *receive) {
  list_remove(&receive->node);
  receive->error = FI_ECANCELED;
  operation_release(receive);
}

void match_cancel(struct endpoint *endpoint, const void *context) {
  for (int lane = 0; lane < LANES; lane++) {
    EACH(at, &endpoint->posted[lane]) {
      struct operation *receive = CONTAINER(at, struct operation, node);
      if (receive->request.context != context) continue;
      cancel(receive);
      return;
    }
  }
}

static struct operation *find_posted(struct endpoint *endpoint, const struct message *message) {
  EACH(at, &endpoint->posted[frame_lane(&message->frame)]) {
    struct operation *receive = CONTAINER(at, struct operation, node);
    if (matches(&receive->request, message)) return receive;
  }
  return endpoint->closing ? discarding_receive(endpoint) : NULL;
}

bool match_arrival(struct peer *peer, const struct frame *frame, const void *payload) {
  const enum lane lane = frame_lane(frame);
  if (frame->type == FRAME_EAGER) {
    struct credit *credit = &peer->credit[lane];
    const uint32_t cost = frame->size + CREDIT_OVERHEAD;
    if (credit->used - credit->freed + cost > CREDIT_WINDOW) return false;
    credit->used += cost;
  }
  const struct message arrived = {.peer = peer, .payload = payload, .frame = *frame};
  struct operation *receive = find_posted(peer->endpoint, &arrived);
  if (receive) {
    deliver(receive, &arrived);
    return true;
  }
  struct message *kept = allocate(sizeof *kept, frame->size);
  *kept = arrived;
  kept->payload = memcpy(kept->copy, payload, frame->size);
  list_add(&peer->endpoint->unexpected[lane], &kept->node);
  list_add(&peer->unexpected[lane], &kept->of_peer);
  if (frame->type == FRAME_RTS && frame->length <= EAGER_LIMIT) list_add(&peer->offers, &kept->offer);
  return true;
}

static void discard(struct endpoint *endpoint, struct list *messages) {
  EACH(at, messages) deliver_unexpected(discarding_receive(endpoint), CONTAINER(at, struct message, node));
}

void match_discard_all(struct endpoint *endpoint) {
  discard(endpoint, &endpoint->claimed);
  for (int lane = 0; lane < LANES; lane++) {
    discard(endpoint, &endpoint->unexpected[lane]);
    EACH(at, &endpoint->posted[lane]) cancel(CONTAINER(at, struct operation, node));
  }
}
