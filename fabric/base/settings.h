// The variables LAM_FABRIC*, which docs/rdma.md explains.
#pragma once

#include "base/base.h"

enum { FULL_MEMBER = 0x8000 };  // in a P_Key

struct settings {
  bool rdma, ofi, shm, statistics;
  uint32_t ip;  // in network byte order
  size_t buffer_limit;
  uint64_t close_every;  // for tests: mean time between random closings of all wires; 0: never
  char pod[100];         // the abstract name of the supervisor's socket; empty without lampause
  char device[64];       // empty: any
  int port, gid;         // -1: any
  char site_ports[256];  // a list of NAME:PORT, which are tried first
  int roce_gid;          // for RoCE, unless `gid` is set. From here on -1 means: not set
  int partition;         // a P_Key without the bit of full membership
  int service_level, traffic_class;
};

// settings returns NULL if a variable is wrong, which the first call reports on standard error.
const struct settings *settings(void);
