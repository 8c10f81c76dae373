// Connects an endpoint with its peers, on demand, and moves their bytes.
#pragma once

#include "wire/link.h"

struct network {
  struct list node;  // among those of the process
  struct links links;
  int reservation;   // a UDP socket on our port: no other endpoint takes that while we do not listen
  int listeners[2];  // for TCP, and for this node
  unsigned polls;
  unsigned full_ticks;  // in a row with endpoint.buffer_full
};

// network_create gives the endpoint its name, and listens. It returns 0 or an errno.
int network_create(struct network *network, struct endpoint *endpoint);
void network_destroy(struct network *network);

// network_close leaves nothing in the kernel but the reservation. The next tick listens again.
void network_close(struct network *network);

// network_forked closes the descriptors in the child of a fork.
void network_forked(struct network *network);

enum { TICK = 10 * MILLISECOND };

// network_progress reports whether anything happened. It needs a `tick` about every TICK.
bool network_progress(struct network *network, bool tick);

// What a closing endpoint waits for.
enum farewell {
  FINISHED,
  CONNECTED,    // a peer that lives
  UNDELIVERED,  // only peers out of reach, and one lacks messages
  UNANSWERED,   // only the answers to BYE, which may be lost for good
};

enum farewell network_farewell(const struct network *network);
