#include "protocol/rma.h"

#include "protocol/direct.h"

bool region_add(struct map *regions, struct region *region) {
  if (map_find(regions, region->key)) return false;
  list_init(&region->readers);
  map_add(regions, region);
  return true;
}

void region_remove(struct map *regions, struct region *region) {
  output_revoke(&region->readers);
  map_remove(regions, region->key);
}

struct region *region_locate(const struct peer *peer, const struct frame *frame, size_t size, uint64_t access,
                             struct span *bytes) {
  struct region *region = map_find(peer->endpoint->regions, frame->target.key);
  if (!region || access & ~region->access || !fits(frame->target.offset, size, region->size)) return NULL;
  // NOLINTNEXTLINE(performance-no-int-to-ptr): the region of a dynamic window starts at address 0
  *bytes = span_of((void *)(region->start + frame->target.offset), size);
  return region;
}

int rma_start(const struct request *request, uint64_t key, uint64_t offset) {
  struct peer *peer = request->peer;
  if (output_full(peer)) return -FI_EAGAIN;
  struct operation *operation = operation_new(peer->endpoint, request, 0);
  struct frame frame = {
      .id = operation_await(operation, FRAME_DATA), .length = request->buffer.size, .target = {key, offset}};
  if (request->flags & FI_READ) {
    frame.type = FRAME_READ;
    operation->length = frame.length;
    direct_request(operation, frame);
  } else {
    frame.type = FRAME_WRITE;
    const struct lender lender = {.operation = request->flags & FI_INJECT ? NULL : operation};
    output_queue(peer, frame, &request->buffer, lender);
  }
  return 0;
}

bool rma_write_target(const struct peer *peer, const struct frame *frame, struct span *target) {
  return !peer->write_refused && region_locate(peer, frame, frame->length, FI_REMOTE_WRITE, target);
}

void rma_serve_write(struct peer *peer, const struct frame *frame) {
  struct span target;
  peer->write_refused = !rma_write_target(peer, frame, &target);
  if (!(frame->flags & FLAG_LAST)) return;
  output_queue(peer, rma_reply(frame, !peer->write_refused), &(struct span){0}, (struct lender){0});
  peer->write_refused = false;
}

void rma_serve_read(struct peer *peer, const struct frame *frame) {
  struct span bytes = {0};
  struct region *region = region_locate(peer, frame, frame->length, FI_REMOTE_READ, &bytes);
  // A short reply is copied, so that a later write cannot get into it.
  const struct lender lender = {.region = region && bytes.size > EAGER_LIMIT ? &region->readers : NULL};
  direct_reply(peer, frame, rma_reply(frame, region != NULL), &bytes, lender);
}
