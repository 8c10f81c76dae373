// libibverbs, which is loaded at run time so that hosts without it can use the other wires.
#pragma once

#include <infiniband/verbs.h>

#define VERBS_FUNCTIONS(X) \
  X(fork_init);            \
  X(get_device_list);      \
  X(free_device_list);     \
  X(open_device);          \
  X(close_device);         \
  X(query_device);         \
  X(query_port);           \
  X(query_gid);            \
  X(query_pkey);           \
  X(alloc_pd);             \
  X(dealloc_pd);           \
  X(reg_mr);               \
  X(dereg_mr);             \
  X(create_cq);            \
  X(destroy_cq);           \
  X(create_srq);           \
  X(destroy_srq);          \
  X(create_qp);            \
  X(modify_qp);            \
  X(destroy_qp);           \
  X(wc_status_str);        \
  X(get_async_event);      \
  X(ack_async_event)

struct verbs_library {
#define FIELD(name) __typeof__(ibv_##name) *name  // NOLINT(bugprone-macro-parentheses): a declaration
  VERBS_FUNCTIONS(FIELD);
#undef FIELD
};

// ibv returns NULL if the library is not installed.
const struct verbs_library *ibv(void);
