// An endpoint and its peers: the state that a checkpoint keeps.
#pragma once

#include "base/map.h"
#include "protocol/output.h"
#include "protocol/wire.h"

// A name is what MPI takes for an address. Recoveries keep it.
struct name {
  uint64_t id;  // random, and so known only within the job
  uint32_t ip;  // in network byte order
  uint16_t port;
  uint16_t version;
};

// The credit of one lane. All sums are modulo 2^32.
struct credit {
  uint32_t spent, returned;    // by our messages; as far as the peer has matched them
  uint32_t used, freed, told;  // by the peer's; as far as we have matched them; and said so
};

// How a peer is reached. Only wire/ looks at it.
struct route {
  struct link *link;
  uint64_t down_since, retry_at;
  unsigned attempts;        // since a link was last up
  unsigned verbs_failures;  // since frames last came through; also those of the site's provider
  bool asked;               // the directory, for the peer's address at the site's provider
};

// The replies that a peer is to send as transfers; see direct.h.
struct replies {
  struct list operations;  // in the order of their requests
  struct list *next;       // the first with a chunk that has no receive on the present wire; NULL if there is none
  size_t offset;           // of that chunk
  uint64_t announced;      // no request up to this frame waits behind a transfer of ours
};

struct peer {
  struct name name;  // first: its key
  struct endpoint *endpoint;
  struct list node, ready, owed;  // on the endpoint's lists
  struct output output;
  uint64_t received, acknowledged;  // numbers of the peer's frames
  struct credit credit[LANES];
  struct list unexpected[LANES];
  struct list offers;  // its short unexpected messages whose bytes it still holds
  size_t prefetched;   // the cost of those that were fetched ahead, and are not matched yet
  size_t awaited;      // operations that await a frame of it
  bool write_refused;  // a chunk of its current WRITE was
  bool gone;           // it has closed its endpoint, or knows that we do
  bool direct;         // it is usually reached by a wire with transfers
  struct replies replies;

  struct wire *wire;    // NULL while there is none
  struct input *input;  // likewise
  bool broken;          // the wire has to be detached
  struct route route;
};

enum direction { SENDS, RECEIVES, READS, WRITES, DIRECTIONS };

struct counter {
  uint64_t successes, errors;
};

struct statistics {
  uint64_t closings, resent, bytes[WIRE_KINDS];
};

struct endpoint {
  struct name name;
  struct map by_id;  // peers
  struct list peers;
  struct list ready;  // peers that have something to send, or a broken wire
  struct list owed;   // peers whose frames may not be acknowledged yet

  struct list posted[LANES], unexpected[LANES], claimed;
  size_t multi_minimum;  // a buffer for many messages is released when less is left

  struct map awaiting;  // operations, by id
  uint64_t last_id;
  const struct map *regions;

  struct list *queues[DIRECTIONS];  // of completed operations; any may be NULL
  struct counter *counters[DIRECTIONS];

  size_t buffered, buffer_limit;               // copies of messages that had no credit
  bool buffer_full;                            // a send was refused for that, and none has been fetched since
  bool (*is_direct)(const struct peer *peer);  // for new peers; NULL: none is
  bool closing;
  struct statistics statistics;
};

void endpoint_init(struct endpoint *endpoint, const struct map *regions, size_t buffer_limit);

// endpoint_peer returns the peer of a name, which is made on first use.
struct peer *endpoint_peer(struct endpoint *endpoint, const struct name *name);

// endpoint_acknowledge has the acknowledgements sent that found no frame to ride on.
void endpoint_acknowledge(struct endpoint *endpoint);

// endpoint_begin_closing stops receiving. Each peer gets a BYE when it has all our messages.
void endpoint_begin_closing(struct endpoint *endpoint);

// endpoint_destroy frees everything. No peer may have a wire.
void endpoint_destroy(struct endpoint *endpoint);

// peer_attach goes on over a new wire, from the last frame that each side has received whole.
void peer_attach(struct peer *peer, struct wire *wire);
void peer_detach(struct peer *peer);

static inline void peer_wake(struct peer *peer) { list_add(&peer->endpoint->ready, &peer->ready); }

static inline void peer_break(struct peer *peer) {
  peer->broken = true;
  peer_wake(peer);
}

// peer_settled reports whether the peer has all that we have sent or offered to it.
static inline bool peer_settled(const struct peer *peer) {
  return list_empty(&peer->output.frames) && peer->awaited == 0;
}
