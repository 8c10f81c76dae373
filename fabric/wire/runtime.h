// What the endpoints of a process share: the lock over all state, a thread that makes progress while the
// program computes, and the part in checkpoints.
#pragma once

#include "wire/network.h"

void runtime_lock(void);
void runtime_unlock(void);

// runtime_progress moves the bytes of all endpoints. The caller has the lock.
void runtime_progress(void);

// The following are called without the lock.

// runtime_idle follows a poll that found nothing. After many, others get the processor.
void runtime_idle(void);

// runtime_join connects an endpoint. It returns 0 or an errno.
int runtime_join(struct network *network, struct endpoint *endpoint);

// runtime_leave waits until the peers have the endpoint's messages, and disconnects it.
void runtime_leave(struct network *network);

// runtime_reconnect closes and reopens all wires, as a checkpoint does.
void runtime_reconnect(void);
