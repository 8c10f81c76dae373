// Matches messages with receives, both in their order.
#pragma once

#include "protocol/endpoint.h"

// match_receive posts a receive, or probes (FI_PEEK, FI_CLAIM, FI_DISCARD). It returns 0, or -FI_ENOMSG
// for FI_CLAIM with a context that has claimed nothing.
int match_receive(struct endpoint *endpoint, const struct request *request);

// match_cancel cancels a receive, unless it has been matched.
void match_cancel(struct endpoint *endpoint, const void *context);

// match_arrival handles an EAGER or an RTS; false if the peer had no credit for it.
bool match_arrival(struct peer *peer, const struct frame *frame, const void *payload);

// match_discard_all drops all receives and messages, so that no sender waits for this endpoint.
void match_discard_all(struct endpoint *endpoint);
