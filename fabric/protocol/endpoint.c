#include "protocol/endpoint.h"

#include <stdlib.h>
#include <string.h>

#include "protocol/direct.h"
#include "protocol/input.h"
#include "protocol/match.h"

void endpoint_init(struct endpoint *endpoint, const struct map *regions, size_t buffer_limit) {
  *endpoint = (struct endpoint){.regions = regions, .buffer_limit = buffer_limit, .multi_minimum = EAGER_LIMIT};
  list_init(&endpoint->peers);
  list_init(&endpoint->ready);
  list_init(&endpoint->owed);
  list_init(&endpoint->claimed);
  for (int lane = 0; lane < LANES; lane++) {
    list_init(&endpoint->posted[lane]);
    list_init(&endpoint->unexpected[lane]);
  }
}

struct peer *endpoint_peer(struct endpoint *endpoint, const struct name *name) {
  struct peer *peer = map_find(&endpoint->by_id, name->id);
  if (peer) return peer;
  peer = allocate(sizeof *peer, 0);
  peer->name = *name;
  peer->endpoint = endpoint;
  list_init(&peer->output.frames);
  list_init(&peer->offers);
  list_init(&peer->replies.operations);
  peer->direct = endpoint->is_direct && endpoint->is_direct(peer);
  for (int lane = 0; lane < LANES; lane++) list_init(&peer->unexpected[lane]);
  list_add(&endpoint->peers, &peer->node);
  map_add(&endpoint->by_id, peer);
  return peer;
}

void endpoint_acknowledge(struct endpoint *endpoint) {
  EACH(at, &endpoint->owed) {
    struct peer *peer = CONTAINER(at, struct peer, owed);
    list_remove(at);
    if (peer->wire && peer->acknowledged != peer->received) output_acknowledge(peer);
  }
}

void endpoint_begin_closing(struct endpoint *endpoint) {
  endpoint->closing = true;
  memset(endpoint->queues, 0, sizeof endpoint->queues);
  memset(endpoint->counters, 0, sizeof endpoint->counters);
  match_discard_all(endpoint);
  EACH(at, &endpoint->peers) {
    struct peer *peer = CONTAINER(at, struct peer, node);
    if (has_transfers(peer) && !list_empty(&peer->replies.operations)) peer->wire->transfers->abort(peer->wire);
    if (peer->received > 0 || peer->output.last > 0 || peer->wire) {
      peer_wake(peer);
    } else {
      peer->gone = true;
    }
  }
}

static void abandon(void *operation) { operation_release(operation); }

void endpoint_destroy(struct endpoint *endpoint) {
  endpoint_begin_closing(endpoint);
  EACH(at, &endpoint->peers) output_clear(CONTAINER(at, struct peer, node));
  map_clear(&endpoint->awaiting, abandon);
  map_clear(&endpoint->by_id, free);
}

void peer_attach(struct peer *peer, struct wire *wire) {
  wire->peer = peer;
  peer->wire = wire;
  peer->input = input_new(wire->transfers ? 0 : EAGER_LIMIT);
  direct_rewind(peer);
  output_acknowledge(peer);
}

void peer_detach(struct peer *peer) {
  free(peer->input);
  peer->input = NULL;
  peer->wire = NULL;
  peer->broken = false;
  output_rewind(peer);
  peer_wake(peer);
}
