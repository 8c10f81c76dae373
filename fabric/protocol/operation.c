#include "protocol/operation.h"

#include <stdlib.h>

#include "protocol/direct.h"

static enum direction direction_of(const struct request *request) {
  if (request->flags & FI_RECV) return RECEIVES;
  if (request->flags & FI_SEND) return SENDS;
  return request->flags & FI_READ ? READS : WRITES;
}

static void count(const struct endpoint *endpoint, const struct request *request, int error) {
  struct counter *counter = endpoint->counters[direction_of(request)];
  if (!counter) return;
  if (error) {
    counter->errors++;
  } else {
    counter->successes++;
  }
}

static void complete(struct operation *operation) {
  struct endpoint *endpoint = operation->endpoint;
  struct list *queue = endpoint->queues[direction_of(&operation->request)];
  if (operation->buffered > 0) {
    endpoint->buffered -= operation->buffered;
    endpoint->buffer_full = false;
  }
  if (!operation->internal) {
    count(endpoint, &operation->request, operation->error);
    if (queue && (operation->error || operation->request.flags & (FI_COMPLETION | FI_MULTI_RECV))) {
      list_add(queue, &operation->node);
      return;
    }
  }
  free(operation);
}

struct operation *operation_new(struct endpoint *endpoint, const struct request *request, size_t copy) {
  struct operation *operation = allocate(sizeof *operation, copy);
  operation->endpoint = endpoint;
  operation->request = *request;
  operation->references = 1;
  return operation;
}

// pass_on replaces a finished prefetch by its heir, to which it had the only reference.
static struct operation *pass_on(struct operation *prefetch) {
  struct operation *heir = prefetch->heir;
  if (!heir->endpoint->closing) span_fill(&heir->request.buffer, prefetch->copy, prefetch->done);
  if (prefetch->error) heir->error = prefetch->error;
  free(prefetch);
  return heir;
}

void operation_release(struct operation *operation) {
  if (--operation->references > 0) return;
  if (operation->heir) operation = pass_on(operation);
  struct operation *parent = operation->parent;
  const bool last_part = parent && --parent->references == 0;
  if (last_part && !parent->error) {  // its completion gives the whole buffer back
    operation->request.flags |= FI_MULTI_RECV;
    parent->internal = true;
  }
  complete(operation);
  if (last_part) complete(parent);
}

void operation_complete_now(struct endpoint *endpoint, const struct request *request) {
  if (request->flags & FI_COMPLETION) {
    complete(operation_new(endpoint, request, 0));
  } else {
    count(endpoint, request, 0);
  }
}

uint64_t operation_await(struct operation *operation, enum frame_type type) {
  operation->id = ++operation->endpoint->last_id;
  operation->awaits = type;
  operation->request.peer->awaited++;
  map_add(&operation->endpoint->awaiting, operation);
  return operation->id;
}

struct operation *operation_awaiting(const struct peer *peer, uint64_t id, enum frame_type type) {
  struct operation *operation = map_find(&peer->endpoint->awaiting, id);
  return operation && operation->request.peer == peer && operation->awaits == type ? operation : NULL;
}

void operation_answered(struct operation *operation) {
  operation->request.peer->awaited--;
  list_remove(&operation->node);
  map_remove(&operation->endpoint->awaiting, operation->id);
  operation_release(operation);
}

bool operation_data_target(const struct peer *peer, const struct frame *frame, struct span *target) {
  const struct operation *operation = operation_awaiting(peer, frame->id, FRAME_DATA);
  if (!operation || !fits(operation->done, frame->size, operation->length)) return false;
  if (!peer->endpoint->closing) *target = span_slice(&operation->request.buffer, operation->done, frame->size);
  return true;
}

bool operation_data(struct peer *peer, const struct frame *frame) {
  struct operation *operation = operation_awaiting(peer, frame->id, FRAME_DATA);
  if (!operation || !direct_agrees(operation, frame)) return false;
  if (frame->flags & FLAG_REFUSED) {
    operation->error = FI_EACCES;
  } else if (frame->flags & FLAG_LAST && operation->done + frame->size != operation->length) {
    return false;
  }
  operation->done += operation->asked ? direct_chunk(operation, operation->done) : frame->size;
  if (frame->flags & FLAG_LAST) operation_answered(operation);
  return true;
}
