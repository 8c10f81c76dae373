// Remote reads and writes. They are frames like any other: no device sees the program's memory.
#pragma once

#include "protocol/endpoint.h"

struct region {
  uint64_t key;  // first: its key in a map
  uintptr_t start;
  size_t size;
  uint64_t access;      // FI_REMOTE_READ, FI_REMOTE_WRITE
  struct list readers;  // frames that point into it
};

// region_add fails if the key is taken.
bool region_add(struct map *regions, struct region *region);

// After region_remove the memory is not touched any more.
void region_remove(struct map *regions, struct region *region);

// region_locate finds `size` bytes at the target of a frame. It returns NULL if they are not in a
// region that allows the access.
struct region *region_locate(const struct peer *peer, const struct frame *frame, size_t size, uint64_t access,
                             struct span *bytes);

// rma_start reads or writes. It returns 0, or -FI_EAGAIN if the peer has to catch up first.
int rma_start(const struct request *request, uint64_t key, uint64_t offset);

// rma_write_target tells where the payload of a WRITE goes, unless it is refused.
bool rma_write_target(const struct peer *peer, const struct frame *frame, struct span *target);

void rma_serve_write(struct peer *peer, const struct frame *frame);
void rma_serve_read(struct peer *peer, const struct frame *frame);

// rma_reply returns the header of the reply to an access.
static inline struct frame rma_reply(const struct frame *access, bool allowed) {
  return (struct frame){.type = FRAME_DATA, .id = access->id, .flags = allowed ? 0 : FLAG_REFUSED};
}
