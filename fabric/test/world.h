// Two endpoints, joined by a wire that takes and gives bytes in random pieces, loses and repeats frames,
// and breaks. There are no threads, sockets or clocks: the seed decides everything.
#pragma once

#include "protocol/rma.h"
#include "test/test.h"

enum { REGION_KEY = 7, REGION_SIZE = 3 * CHUNK_LIMIT, BUFFER_LIMIT = 256 * KILOBYTE };

struct bytes {
  char *start;
  size_t begin, end;
};

struct rank {
  struct endpoint endpoint;
  struct peer *peer;
  struct list completed;
  struct map regions;
  struct region region;
  char *memory;  // of the region

  struct world *world;
  struct wire wire;
  struct bytes unfinished, incoming;
};

struct world {
  struct rank ranks[2];
  size_t faults;  // of each kind, in a thousand
  size_t lost, repeated, breaks;
  bool has_site;  // most connections are those of site_world.h
  bool on_site;   // the present one is
};

struct world *world_new(size_t faults);
void world_free(struct world *world);

void world_step(struct world *world);

// world_settle steps until nothing is on its way.
void world_settle(struct world *world);

// rank_feed lets a rank read bytes that its peer has not sent.
void rank_feed(struct rank *rank, const void *bytes, size_t size);

// rank_take moves the oldest completion, if there is one.
bool rank_take(struct rank *rank, struct operation *completion);
