// A send, a receive or a remote access, from the call until the program has read its completion.
#pragma once

#include <rdma/fabric.h>
#include <rdma/fi_errno.h>

#include "base/list.h"
#include "base/span.h"
#include "protocol/frame.h"

struct endpoint;
struct peer;

// What the program asks for.
struct request {
  struct peer *peer;  // in a receive NULL means any
  struct span buffer;
  void *context;
  uint64_t flags;  // of libfabric: the kind, such as FI_SEND | FI_TAGGED, and options
  uint64_t tag, ignore, cq_data;
};

struct operation {
  uint64_t id;       // first: its key while it awaits a frame
  struct list node;  // among the posted or the completed ones, or the replies of its peer
  struct endpoint *endpoint;
  struct request request;
  struct operation *parent;  // the buffer for many messages that it has a part of
  struct operation *heir;    // the receive that has matched what this one fetches ahead
  size_t references;         // frames that point into its buffer, its parts, a reply to come
  size_t length, done;       // of what it receives
  size_t overflow;           // bytes of the message that did not fit
  size_t buffered;           // its share of endpoint.buffered
  uint64_t asked;            // the number of its request, if the reply is direct; else 0
  enum frame_type awaits;
  int error;      // a positive code of libfabric
  bool internal;  // the program does not know of it
  char copy[];
};

// operation_new returns an operation with one reference, and `copy` bytes of its own.
struct operation *operation_new(struct endpoint *endpoint, const struct request *request, size_t copy);

// operation_release drops a reference. The last one completes the operation.
void operation_release(struct operation *operation);

// operation_complete_now completes a request whose buffer has been copied.
void operation_complete_now(struct endpoint *endpoint, const struct request *request);

// operation_await passes the caller's reference to a frame that the peer will send, and returns its id.
uint64_t operation_await(struct operation *operation, enum frame_type type);

// operation_awaiting returns the operation that awaits such a frame from this peer, or NULL.
struct operation *operation_awaiting(const struct peer *peer, uint64_t id, enum frame_type type);

// operation_answered drops the reference of operation_await.
void operation_answered(struct operation *operation);

// operation_data_target tells where the payload of a DATA frame goes; operation_data is called when it
// is there. Both return false if no operation awaits these bytes.
bool operation_data_target(const struct peer *peer, const struct frame *frame, struct span *target);
bool operation_data(struct peer *peer, const struct frame *frame);
