// Reads the frames of a peer. A frame takes effect when its last byte has come. Only a bulk payload is
// stored earlier, and that can be repeated. So a wire may break at any byte.
#pragma once

#include "protocol/endpoint.h"

// input_new makes room for a frame with that much payload.
struct input *input_new(size_t payload);

// input_read handles what the peer's wire has, and reports whether that was anything. A frame that is
// invalid or out of order breaks the wire.
bool input_read(struct peer *peer);

// input_take handles a packet in place, and returns how many of its bytes. The others wait for a transfer: the
// wire passes them again when one has finished, and before any later packet.
size_t input_take(struct peer *peer, const void *packet, size_t size);
