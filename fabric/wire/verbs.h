// The wire between nodes: a reliable connection of the process's RDMA device.
#pragma once

#include "protocol/wire.h"

// What the other side needs to connect. It is part of the greeting, so its layout is fixed.
struct verbs_address {
  uint64_t token;
  uint8_t gid[16];
  uint32_t queue_pair;
  uint16_t lid;  // 0 for RoCE
  uint16_t mtu;
};

// verbs_create opens the device if need be. The wire puts itself on `polled` when it has bytes or has
// failed. It returns NULL with a `problem`.
struct wire *verbs_create(struct list *polled, struct verbs_address *own, const char **problem);

// verbs_connect reports success. Unless the other side is `ready`, nothing is sent before it has sent.
bool verbs_connect(struct wire *wire, const struct verbs_address *other, bool ready);

// verbs_failure returns why a wire has failed, or NULL.
const char *verbs_failure(const struct wire *wire);

// verbs_poll takes the device's completions, and reports whether there were any.
bool verbs_poll(void);

// verbs_needs_reset reports whether all wires should be closed, and then the device.
bool verbs_needs_reset(void);

// verbs_close closes the device. No wire may be left.
void verbs_close(void);

// verbs_forked closes the descriptors in the child of a fork, and leaves the parent's queues alone.
void verbs_forked(void);

const struct device *verbs_device(void);
