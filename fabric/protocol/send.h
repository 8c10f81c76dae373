// Sends messages: eagerly while the receiver gives credit, else by a rendezvous.
#pragma once

#include "protocol/endpoint.h"

// send_message returns 0, or -FI_EAGAIN if the peer has to catch up first.
int send_message(const struct request *request);

// send_cleared handles a CTS; false if it asks for what was not offered.
bool send_cleared(struct peer *peer, const struct frame *frame);
