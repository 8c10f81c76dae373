// A channel is the wire to a peer over the site's provider. It has no connection that could end, so a pair has one
// channel for as long as both have their addresses. When a channel is lost, its rank takes a new address, and the
// directory makes all others do so, too.
#pragma once

#include "protocol/endpoint.h"
#include "site/provider.h"

// How an endpoint is reached.
struct contact {
  uint64_t token;  // random. Each packet must show it, which keeps out strangers and earlier times
  struct site_address address;
};

// channels_begin takes a new token, which it returns. `endpoints` has those that may be called, by id.
uint64_t channels_begin(const struct map *endpoints);

// channels_end closes all channels. If there has been any, it first has both sides stop sending, and closes the
// provider.
void channels_end(void);

// channels_lost reports whether channels_end is needed.
bool channels_lost(void);

// channels_progress reports whether anything happened. It needs a `tick` about every TICK.
bool channels_progress(bool tick);

// channel_open gives a peer its wire.
void channel_open(struct peer *peer, const struct contact *contact);

// channel_close takes it away again.
void channel_close(struct peer *peer);

// channel_finished reports whether a peer that is gone has got its last packet, as far as that can be known.
bool channel_finished(const struct wire *wire);
