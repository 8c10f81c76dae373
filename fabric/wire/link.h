// A link is a socket to a peer, and the wire on which the two have agreed over it. The caller sends a
// greeting with an offer; the answer takes that, or the socket itself. The socket stays, as its end
// tells at once that the other side has closed the wire.
#pragma once

#include "protocol/endpoint.h"
#include "wire/verbs.h"

struct greeting {
  struct name from;
  uint64_t to;  // the id of the other endpoint
  uint64_t incarnation;
  uint64_t kind;  // of the wire
  struct verbs_address verbs;
};

// The links of an endpoint.
struct links {
  struct endpoint *endpoint;
  int epoll;             // whose events point to links
  struct list pending;   // not up yet
  struct list streams;   // up, and their socket is the wire
  struct list others;    // up
  struct list finished;  // not freed yet, as events may point to them
  struct list polled;    // wires
};

void links_init(struct links *links, struct endpoint *endpoint);

// links_expire gives up the links that took too long to come up.
void links_expire(struct links *links, uint64_t now);

// links_sweep frees the closed links.
void links_sweep(struct links *links);

void links_close(struct links *links);

// links_forked closes the descriptors in the child of a fork, and leaves the parent's connections alone.
void links_forked(struct links *links);

void link_call(struct links *links, struct peer *peer);
void link_accept(struct links *links, int fd);

// link_event handles what epoll has reported.
void link_event(struct link *link);

void link_close(struct link *link);
