// The ports of RDMA devices that could be used. They are listed after every checkpoint: the node may be another.
#pragma once

#include "base/base.h"
#include "wire/verbs_library.h"

enum { MOST_PORTS = 64 };

struct port {
  struct ibv_context *context;
  struct ibv_port_attr attributes;
  union ibv_gid gid;
  uint16_t key, key_index;  // of the partition
  uint8_t number, gid_index, service_level, traffic_class;
  int most_pairs;  // of the device, for all processes together
};

struct ports {
  struct port all[MOST_PORTS];  // the best first
  size_t count;
  struct ibv_context *contexts[MOST_PORTS];
  size_t opened;
  const char *problem;  // why there is none
};

static inline bool port_is_roce(const struct port *port) {
  return port->attributes.link_layer == IBV_LINK_LAYER_ETHERNET;
}

// port_speed returns Mbit/s, or 0 if that is not known.
unsigned port_speed(const struct port *port);

// port_present reports whether the host has libibverbs and any device.
bool port_present(void);

// ports_open lists the active ports that the settings allow. Those that the site names come first, then those
// that are full members of their partition, then InfiniBand, then the faster ones.
void ports_open(struct ports *ports);

// ports_close closes all devices but `kept`, which may be NULL.
void ports_close(struct ports *ports, const struct ibv_context *kept);
