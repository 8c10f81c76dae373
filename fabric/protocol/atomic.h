// Atomic operations on one integer of 32 or 64 bits. Open MPI builds its windows on them.
#pragma once

#include "protocol/endpoint.h"

// atomic_width returns the size of the integer, or 0 if the operation is not offered.
size_t atomic_width(uint32_t datatype, uint32_t op);

// atomic_start puts the old value into the request's buffer, which may be empty. It returns 0, or
// -FI_EAGAIN if the peer has to catch up first.
int atomic_start(const struct request *request, uint64_t key, uint64_t offset, const struct operands *operands);

// atomic_serve returns false for an operation that is not offered.
bool atomic_serve(struct peer *peer, const struct frame *frame, const void *payload);
