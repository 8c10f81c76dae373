// The one way from libfabric's many calls for data into the protocol.
#pragma once

#include "ofi/ofi.h"

struct transfer {
  const struct iovec *parts;
  size_t count;
  fi_addr_t address;
  void *context;
  uint64_t flags;  // as in struct request
  uint64_t tag, ignore, cq_data;
  uint64_t key, offset;             // of a remote access
  const struct operands *operands;  // of an atomic one
};

#define ONE_PART(start, size) .parts = &(struct iovec){(void *)(start), (size)}, .count = 1

// TRANSFER starts a transfer with the given fields, and returns what the call of libfabric does.
#define TRANSFER(ep, ...) transfer_start(endpoint_of(ep), &(struct transfer){__VA_ARGS__})

ssize_t transfer_start(struct ofi_endpoint *endpoint, const struct transfer *transfer);

// These give the options of a transfer: for a call with flags, and for one without.

static inline uint64_t transmit_flags(struct fid_ep *ep, uint64_t flags) {
  return (flags & (FI_COMPLETION | FI_INJECT | FI_REMOTE_CQ_DATA)) | endpoint_of(ep)->transmit.always;
}

static inline uint64_t transmit_defaults(struct fid_ep *ep) {
  return transmit_flags(ep, endpoint_of(ep)->transmit.defaults);
}

static inline uint64_t receive_flags(struct fid_ep *ep, uint64_t lane, uint64_t flags) {
  const uint64_t known = FI_COMPLETION | (lane == FI_TAGGED ? FI_PEEK | FI_CLAIM | FI_DISCARD : FI_MULTI_RECV);
  return FI_RECV | lane | (flags & known) | endpoint_of(ep)->receive.always;
}

static inline uint64_t receive_defaults(struct fid_ep *ep, uint64_t lane) {
  return receive_flags(ep, lane, endpoint_of(ep)->receive.defaults);
}
