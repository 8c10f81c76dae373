// When a peer is called again, and which wire is offered to it.
#pragma once

#include "protocol/endpoint.h"

// route_kind returns the best wire that is worth a try.
enum wire_kind route_kind(const struct peer *peer);

// route_prefers_site reports whether the best wire is that of the site's provider, if it works.
bool route_prefers_site(const struct peer *peer);

// route_patience returns how long a call may go unanswered. The pods' network may drop a refusal, and TCP
// by itself would wait for a second.
uint64_t route_patience(const struct peer *peer);

// route_failed puts the next call off, and reports a peer that stays out of reach.
void route_failed(struct peer *peer, int error);

// route_verbs_failed falls back to sockets after some failures in a row, and reports that.
void route_verbs_failed(struct peer *peer, const char *failure);

// route_site_failed does the same for the site's provider.
void route_site_failed(struct peer *peer, const char *failure);

// route_fall_back does so at once, for a peer that has reported its own failure.
void route_fall_back(struct peer *peer);

// route_reset forgets failed calls.
void route_reset(struct peer *peer);

// route_retry_verbs gives a peer that has fallen back to sockets one more try.
void route_retry_verbs(struct peer *peer);
