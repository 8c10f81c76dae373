// The objects of libfabric's interface.
#pragma once

#include <rdma/fabric.h>
#include <rdma/fi_atomic.h>
#include <rdma/fi_cm.h>
#include <rdma/fi_domain.h>
#include <rdma/fi_endpoint.h>
#include <rdma/fi_rma.h>
#include <rdma/fi_tagged.h>

#include "wire/runtime.h"

#define PROVIDER_NAME "lam"

enum { INJECT_LIMIT = 256 };

// NOT_OFFERED fills the places of a table of operations that this provider lacks. The calling
// conventions of Linux let a function ignore its arguments.
ssize_t not_offered(void);
#define NOT_OFFERED ((void *)not_offered)

// OBJECT_OPS are the operations of an object that can only be closed.
#define OBJECT_OPS(closer)                                                                         \
  {                                                                                                \
    .size = sizeof(struct fi_ops), .close = (closer), .bind = NOT_OFFERED, .control = NOT_OFFERED, \
    .ops_open = NOT_OFFERED                                                                        \
  }

// `users` counts the objects that point to one. It cannot be closed before them.

struct domain {
  struct fid_domain fid;
  size_t users;
  struct map regions;
};

struct vector {
  struct fid_av fid;
  size_t users;
  struct name *names;  // by fi_addr_t
  size_t count;
};

struct queue {
  struct fid_cq fid;
  size_t users;
  struct list completed;  // operations
  size_t entry_size;
  bool signalled;
};

struct ofi_counter {
  struct fid_cntr fid;
  size_t users;
  struct counter counter;
};

// The sending or the receiving side of an endpoint.
struct side {
  struct queue *queue;
  uint64_t defaults;  // the flags of calls that take none
  uint64_t always;    // FI_COMPLETION, unless completions are selective
};

struct ofi_endpoint {
  struct fid_ep fid;
  struct endpoint core;
  struct network network;
  struct domain *domain;
  struct vector *vector;
  struct side transmit, receive;
  struct ofi_counter *counters[DIRECTIONS];
  bool directed;  // receives may name their source
};

static inline struct ofi_endpoint *endpoint_of(struct fid_ep *fid) { return CONTAINER(fid, struct ofi_endpoint, fid); }

// in_use reads a count of users under the lock.
bool in_use(const size_t *users);

int info_get(uint32_t version, const char *node, const char *service, uint64_t flags, const struct fi_info *hints,
             struct fi_info **info);
struct fi_info *info_copy(const struct fi_info *info);
void info_free(struct fi_info *info);

int fabric_open(struct fi_fabric_attr *attr, struct fid_fabric **result, void *context);
int vector_open(struct fid_domain *domain, struct fi_av_attr *attr, struct fid_av **result, void *context);
int queue_open(struct fid_domain *domain, struct fi_cq_attr *attr, struct fid_cq **result, void *context);
int counter_open(struct fid_domain *domain, struct fi_cntr_attr *attr, struct fid_cntr **result, void *context);
int endpoint_open(struct fid_domain *domain, struct fi_info *info, struct fid_ep **result, void *context);
int atomic_query(struct fid_domain *domain, enum fi_datatype datatype, enum fi_op op, struct fi_atomic_attr *attr,
                 uint64_t flags);
const char *error_text(int error);

extern struct fi_ops_mr memory_ops;
extern struct fi_ops_msg untagged_ops;
extern struct fi_ops_tagged tagged_ops;
extern struct fi_ops_rma rma_ops;
extern struct fi_ops_atomic atomic_ops;

// expired reports whether a wait is over. A negative timeout is none.
static inline bool expired(uint64_t began, int timeout_ms) {
  return timeout_ms >= 0 && clock_now() - began >= (uint64_t)timeout_ms * MILLISECOND;
}
