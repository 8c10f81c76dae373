#include "test/world.h"

#include <stdlib.h>
#include <string.h>

#include "protocol/input.h"
#include "test/site_world.h"

enum { IN_FLIGHT = 64 * KILOBYTE, ROOM = 4 * CHUNK_LIMIT, MOST_STEPS = 1000 * 1000 };

static size_t held(const struct bytes *bytes) { return bytes->end - bytes->begin; }

static char *room_in(struct bytes *bytes, size_t size) {
  if (held(bytes) == 0 || bytes->end + size > ROOM) {
    memmove(bytes->start, bytes->start + bytes->begin, held(bytes));
    *bytes = (struct bytes){bytes->start, 0, held(bytes)};
  }
  CHECK(bytes->end + size <= ROOM);
  return bytes->start + bytes->end;
}

static void append(struct bytes *bytes, const void *from, size_t size) {
  memcpy(room_in(bytes, size), from, size);
  bytes->end += size;
}

static size_t piece(void) { return below(below(3) == 0 ? 100 : IN_FLIGHT); }

static bool fault(const struct world *world, size_t *count) {
  const bool happens = below(1000) < world->faults;
  *count += happens;
  return happens;
}

static void pass_frames(struct rank *from, struct rank *to) {
  struct world *world = from->world;
  for (struct frame frame; held(&from->unfinished) >= sizeof frame;) {
    const char *start = from->unfinished.start + from->unfinished.begin;
    memcpy(&frame, start, sizeof frame);
    CHECK(frame_valid(&frame));
    const size_t size = sizeof frame + frame.size;
    if (held(&from->unfinished) < size) return;
    if (!fault(world, &world->lost)) append(&to->incoming, start, size);
    if (fault(world, &world->repeated)) append(&to->incoming, start, size);
    from->unfinished.begin += size;
  }
}

static ssize_t lossy_write(struct wire *wire, const struct iovec *parts, size_t count) {
  struct rank *from = CONTAINER(wire, struct rank, wire);
  struct rank *to = &from->world->ranks[from == from->world->ranks];
  const size_t room = held(&to->incoming) < IN_FLIGHT ? piece() : 0;
  const size_t size = gather(room_in(&from->unfinished, room), room, parts, count);
  from->unfinished.end += size;
  pass_frames(from, to);
  return (ssize_t)size;
}

static ssize_t lossy_read(struct wire *wire, void *to, size_t room) {
  struct bytes *incoming = &CONTAINER(wire, struct rank, wire)->incoming;
  CHECK(room > 0);
  const size_t size = smaller(smaller(room, piece()), held(incoming));
  memcpy(to, incoming->start + incoming->begin, size);
  incoming->begin += size;
  return (ssize_t)size;
}

struct world *world_new(size_t faults) {
  static char room[2][2][ROOM];
  static _Alignas(uint64_t) char memory[2][REGION_SIZE];
  struct world *world = allocate(sizeof *world, 0);
  world->faults = faults;
  for (size_t i = 0; i < 2; i++) {
    struct rank *rank = &world->ranks[i];
    *rank = (struct rank){.world = world,
                          .wire = {.write = lossy_write, .read = lossy_read},
                          .unfinished = {.start = room[i][0]},
                          .incoming = {.start = room[i][1]}};
    rank->memory = memset(memory[i], 0, REGION_SIZE);
    rank->region = (struct region){.key = REGION_KEY,
                                   .start = (uintptr_t)rank->memory,
                                   .size = REGION_SIZE,
                                   .access = FI_REMOTE_READ | FI_REMOTE_WRITE};
    CHECK(region_add(&rank->regions, &rank->region));
    endpoint_init(&rank->endpoint, &rank->regions, BUFFER_LIMIT);
    list_init(&rank->completed);
    for (int j = 0; j < DIRECTIONS; j++) rank->endpoint.queues[j] = &rank->completed;
    rank->endpoint.name.id = i;
    rank->peer = endpoint_peer(&rank->endpoint, &(struct name){.id = 1 - i});
    peer_attach(rank->peer, &rank->wire);
  }
  return world;
}

static void cut(struct world *world) {
  if (world->on_site) site_world_cut();
  world->on_site = false;
  for (int i = 0; i < 2; i++) {
    struct rank *rank = &world->ranks[i];
    peer_detach(rank->peer);
    rank->unfinished.begin = rank->unfinished.end;
    rank->incoming.begin = rank->incoming.end;
  }
}

void world_free(struct world *world) {
  cut(world);
  for (int i = 0; i < 2; i++) {
    struct rank *rank = &world->ranks[i];
    endpoint_destroy(&rank->endpoint);
    CHECK(rank->endpoint.buffered == 0);
    region_remove(&rank->regions, &rank->region);
    EACH(at, &rank->completed) free(CONTAINER(at, struct operation, node));
  }
  free(world);
}

static void connect_ranks(struct rank *caller) {
  struct world *world = caller->world;
  world->on_site = world->on_site || (world->has_site && below(4) > 0);
  if (world->on_site) {
    site_world_connect(caller);
  } else {
    for (int i = 0; i < 2; i++) peer_attach(world->ranks[i].peer, &world->ranks[i].wire);
  }
}

// Like the network, world_step serves only a peer that is ready, and connects only on demand.
void world_step(struct world *world) {
  struct rank *rank = &world->ranks[below(2)];
  struct peer *peer = rank->peer;
  if (world->has_site && site_world_step()) cut(world);
  if (peer->wire && !world->on_site) input_read(peer);
  if (below(50) == 0) endpoint_acknowledge(&rank->endpoint);
  if (peer->ready.next) {
    output_flush(peer);
    if (!output_pending(peer)) {
      list_remove(&peer->ready);
    } else if (!peer->wire) {
      connect_ranks(rank);
    }
  }
  CHECK(!world->on_site || !peer->broken || peer->gone);  // a channel loses and repeats nothing
  if (peer->broken || ((!world->on_site || below(4) == 0) && fault(world, &world->breaks))) cut(world);
}

static bool busy(const struct rank *rank) {
  return held(&rank->incoming) > 0 || (rank->world->has_site && site_world_busy()) || output_pending(rank->peer) ||
         (!rank->peer->gone && !list_empty(&rank->peer->output.frames));
}

void world_settle(struct world *world) {
  for (int steps = 0; busy(&world->ranks[0]) || busy(&world->ranks[1]); steps++) {
    CHECK(steps < MOST_STEPS);
    world_step(world);
  }
}

void rank_feed(struct rank *rank, const void *bytes, size_t size) {
  append(&rank->incoming, bytes, size);
  while (held(&rank->incoming) > 0 && !rank->peer->broken) input_read(rank->peer);
}

bool rank_take(struct rank *rank, struct operation *completion) {
  if (list_empty(&rank->completed)) return false;
  struct operation *operation = CONTAINER(rank->completed.next, struct operation, node);
  list_remove(&operation->node);
  *completion = *operation;
  free(operation);
  return true;
}
