// Reads the frames of a peer. A frame takes effect when its last byte has come. Only a bulk payload is
// stored earlier, and that can be repeated. So a wire may break at any byte.
#pragma once

#include "protocol/endpoint.h"

struct input *input_new(void);

// input_read handles what the peer's wire has, and reports whether that was anything. A frame that is
// invalid or out of order breaks the wire.
bool input_read(struct peer *peer);
