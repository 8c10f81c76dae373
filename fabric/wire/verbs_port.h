// Chooses the port of an RDMA device. That happens after every checkpoint: the node may be another.
#pragma once

#include "base/base.h"
#include "wire/verbs_library.h"

struct port {
  struct ibv_context *context;
  struct ibv_port_attr attributes;
  union ibv_gid gid;
  uint8_t number, gid_index;
};

// port_present reports whether the host has libibverbs and any device.
bool port_present(void);

// port_open opens the first active port that LAM_FABRIC_DEVICE allows, InfiniBand before Ethernet. It
// returns NULL, or why there is none.
const char *port_open(struct port *port);
