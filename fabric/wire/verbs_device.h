// An open RDMA device: one completion queue, one receive queue for all peers, and the only memory that
// is ever pinned.
#pragma once

#include "base/list.h"
#include "wire/verbs_port.h"

enum { PACKET_SIZE = 8 * KILOBYTE, RECEIVE_SLOTS = 256, SEND_SLOTS = 128, SLOTS = RECEIVE_SLOTS + SEND_SLOTS };
enum { SENDS_PER_PAIR = 32 };

// What one work request carries.
struct packet {
  uint64_t token;  // random for each wire, so a packet of an earlier one or of another job is dropped
  char bytes[PACKET_SIZE - sizeof(uint64_t)];
};

// A slot describes the packet of the same index, which is also the id of its work requests.
struct slot {
  struct list node;   // free for sending, or unread on a wire
  size_t begin, end;  // of the unread bytes
};

struct device {
  struct port port;  // its context is NULL while the device is closed
  struct ibv_pd *domain;
  struct ibv_cq *completions;
  struct ibv_srq *receives;
  struct ibv_mr *pinned;
  struct packet *packets;
  struct slot slots[SLOTS];  // those for receiving come first
  struct list free_sends;
  struct ibv_qp *first_queue;  // shows that the port can be used; NULL once it is taken
  uint32_t inline_size;
  bool failed;        // it has to be closed
  char problem[160];  // why the best port could not be used
};

// device_open takes the best port that can be used.
bool device_open(struct device *device);

// device_new_queue returns a queue pair, or NULL.
struct ibv_qp *device_new_queue(struct device *device);

// device_close unpins and unmaps everything. No queue pair may be left.
void device_close(struct device *device);

// device_take_events looks for failures after which no completions would come.
void device_take_events(struct device *device);

// device_send posts one request.
bool device_send(struct ibv_qp *queue, struct ibv_send_wr *request);

// device_receive gives a slot back to the receive queue.
void device_receive(struct device *device, struct slot *slot);
