// The wire within a node: a ring of bytes for each direction, in a memfd. Calls return NULL and set errno.
#pragma once

#include "protocol/wire.h"

// shm_create also returns the descriptor for the other side, which the caller closes.
struct wire *shm_create(int *fd);
struct wire *shm_join(int fd);

// shm_loop returns a wire that reads what it writes.
struct wire *shm_loop(void);
