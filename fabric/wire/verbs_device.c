#include "wire/verbs_device.h"

#include <fcntl.h>
#include <rdma/ib_user_ioctl_cmds.h>
#include <rdma/rdma_user_ioctl_cmds.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>

enum { POOL_SIZE = SLOTS * sizeof(struct packet), INLINE_SIZE = 128 };

// Soft-RoCE's library announces queued requests with write(2), which needs the very credentials object
// that opened the device. The threads of a restarted rank have one each, so they use the command's ioctl.
static bool ring_soft_roce(const struct ibv_qp *queue) {
  struct ib_uverbs_post_send_resp answer = {0};
  const struct ib_uverbs_post_send command = {
      .response = (uintptr_t)&answer, .qp_handle = queue->handle, .wqe_size = sizeof(struct ib_uverbs_send_wr)};
  const struct ib_uverbs_attr attributes[] = {
      {.attr_id = UVERBS_ATTR_WRITE_CMD, .len = sizeof(uint64_t), .data = IB_USER_VERBS_CMD_POST_SEND},
      {.attr_id = UVERBS_ATTR_CORE_IN, .len = sizeof command, .data = (uintptr_t)&command},
      {.attr_id = UVERBS_ATTR_CORE_OUT, .len = sizeof answer, .data = (uintptr_t)&answer},
  };
  char call[sizeof(struct ib_uverbs_ioctl_hdr) + sizeof attributes];
  const struct ib_uverbs_ioctl_hdr header = {.length = sizeof call,
                                             .object_id = UVERBS_OBJECT_DEVICE,
                                             .method_id = UVERBS_METHOD_INVOKE_WRITE,
                                             .num_attrs = COUNT(attributes),
                                             .driver_id = RDMA_DRIVER_RXE};
  memcpy(call, &header, sizeof header);
  memcpy(call + sizeof header, attributes, sizeof attributes);
  return ioctl(queue->context->cmd_fd, RDMA_VERBS_IOCTL, call) == 0;
}

bool device_send(struct ibv_qp *queue, struct ibv_send_wr *request) {
  struct ibv_send_wr *refused = NULL;
  const int error = ibv_post_send(queue, request, &refused);
  return error == 0 || (error == EACCES && !refused && ring_soft_roce(queue));
}

void device_receive(struct device *device, struct slot *slot) {
  const size_t index = (size_t)(slot - device->slots);
  struct ibv_sge room = {(uintptr_t)&device->packets[index], PACKET_SIZE, device->pinned->lkey};
  struct ibv_recv_wr request = {.wr_id = index, .sg_list = &room, .num_sge = 1};
  struct ibv_recv_wr *refused = NULL;
  list_remove(&slot->node);
  if (ibv_post_srq_recv(device->receives, &request, &refused) != 0) device->failed = true;
}

void device_take_events(struct device *device) {
  struct ibv_async_event event;
  while (device->port.context && ibv()->get_async_event(device->port.context, &event) == 0) {
    const enum ibv_event_type type = event.event_type;
    device->failed |= type == IBV_EVENT_DEVICE_FATAL || type == IBV_EVENT_CQ_ERR || type == IBV_EVENT_SRQ_ERR;
    ibv()->ack_async_event(&event);
  }
}

static struct ibv_qp *create_queue(const struct device *device) {
  struct ibv_qp_init_attr wanted = {
      .send_cq = device->completions,
      .recv_cq = device->completions,
      .srq = device->receives,
      .cap = {.max_send_wr = SENDS_PER_PAIR, .max_send_sge = 1, .max_inline_data = device->inline_size},
      .qp_type = IBV_QPT_RC,
  };
  return ibv()->create_qp(device->domain, &wanted);
}

struct ibv_qp *device_new_queue(struct device *device) {
  struct ibv_qp *queue = device->first_queue;
  device->first_queue = NULL;
  return queue ? queue : create_queue(device);
}

// set_up returns NULL, or the step that failed with errno.
static const char *set_up(struct device *device) {
  if (fcntl(device->port.context->async_fd, F_SETFL, O_NONBLOCK) != 0) return "read its events";
  device->domain = ibv()->alloc_pd(device->port.context);
  if (!device->domain) return "make a protection domain";
  device->completions = ibv()->create_cq(device->port.context, SLOTS, NULL, NULL, 0);
  if (!device->completions) return "make a completion queue";
  struct ibv_srq_init_attr shared = {.attr = {.max_wr = RECEIVE_SLOTS, .max_sge = 1}};
  device->receives = ibv()->create_srq(device->domain, &shared);
  if (!device->receives) return "make a shared receive queue";

  void *pool = mmap(NULL, POOL_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (pool == MAP_FAILED) return "map buffers";
  device->packets = pool;
  if (madvise(pool, POOL_SIZE, MADV_DONTFORK) != 0) return "map buffers";
  device->pinned = ibv()->reg_mr(device->domain, pool, POOL_SIZE, IBV_ACCESS_LOCAL_WRITE);
  if (!device->pinned) return "pin 3 MB (raise ulimit -l)";

  device->inline_size = INLINE_SIZE;
  device->first_queue = create_queue(device);
  if (!device->first_queue) {  // devices do not tell their limit
    device->inline_size = 0;
    device->first_queue = create_queue(device);
  }
  if (!device->first_queue) return "make a queue pair";

  list_init(&device->free_sends);
  for (int i = 0; i < RECEIVE_SLOTS; i++) device_receive(device, &device->slots[i]);
  for (int i = RECEIVE_SLOTS; i < SLOTS; i++) list_add(&device->free_sends, &device->slots[i].node);
  return device->failed ? "post receives" : NULL;
}

// take_down undoes set_up.
static void take_down(struct device *device) {
  if (device->first_queue) ibv()->destroy_qp(device->first_queue);
  if (device->receives) ibv()->destroy_srq(device->receives);
  if (device->completions) ibv()->destroy_cq(device->completions);
  if (device->pinned) ibv()->dereg_mr(device->pinned);
  if (device->domain) ibv()->dealloc_pd(device->domain);
  if (device->packets) munmap(device->packets, POOL_SIZE);
  memset(device, 0, sizeof *device);
}

bool device_open(struct device *device) {
  static struct ports ports;  // too large for the stacks of some threads
  char problem[sizeof device->problem] = "";
  ports_open(&ports);
  for (size_t i = 0; i < ports.count; i++) {
    device->port = ports.all[i];
    const char *step = set_up(device);
    if (!step) break;
    if (i == 0) (void)snprintf(problem, sizeof problem, "%s: cannot %s: %m", device->port.context->device->name, step);
    take_down(device);
  }
  ports_close(&ports, device->port.context);
  (void)snprintf(device->problem, sizeof device->problem, "%s", ports.count > 0 ? problem : ports.problem);
  return device->port.context != NULL;
}

void device_close(struct device *device) {
  struct ibv_context *context = device->port.context;
  take_down(device);
  if (context) ibv()->close_device(context);
}
