#include "wire/verbs.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/map.h"
#include "base/span.h"
#include "wire/verbs_device.h"

enum {
  POLL_BATCH = 32,
  SPARE_RETIRED = 256,  // closed queue pairs that are kept, beyond twice the most that were open
  RESERVED_SENDS = 32,  // slots for pairs that have none: a few stopped receivers must not take all
  TIMEOUTS_PER_HOST = 2,
  ACK_TIMEOUT = 16,  // 4.096 us * 2^16 = 0.27 s
  MOST_RETRIES = 7,  // for a receiver without buffers this means: for ever
  RNR_PAUSE = 12,    // 0.64 ms
  HOP_LIMIT = 64,
  SEQUENCE_MASK = 0xffffff,
};

// A closed pair is retired, and destroyed with the device: destroying it may purge completions, and
// their slots would be lost.
struct pair {
  uint64_t number;  // first: its key
  struct wire wire;
  struct ibv_qp *queue;
  struct list *polled;
  struct list unread;  // slots
  uint64_t token, other_token;
  uint32_t sending;
  bool connected, ready, retired;
  const char *failure;
};

// Not to find a host's Ethernet address takes a second, so that is not tried for each of its ranks.
struct host {
  uint64_t key;
  unsigned timeouts;
};

static struct {
  struct device device;
  struct map pairs, hosts;
  size_t open, most_open, retired, sending;
} verbs;

static struct pair *pair_of(const struct wire *wire) { return CONTAINER(wire, struct pair, wire); }

static ssize_t pair_write(struct wire *wire, const struct iovec *parts, size_t count) {
  struct pair *pair = pair_of(wire);
  struct device *device = &verbs.device;
  if (pair->failure) return WIRE_BROKEN;
  const size_t slots = pair->sending > 0 ? SEND_SLOTS - RESERVED_SENDS : SEND_SLOTS;
  if (!pair->ready || pair->sending == SENDS_PER_PAIR || verbs.sending >= slots) return 0;
  struct slot *slot = CONTAINER(device->free_sends.previous, struct slot, node);  // the one most likely cached
  const size_t index = (size_t)(slot - device->slots);
  struct packet *packet = &device->packets[index];
  packet->token = pair->other_token;
  const size_t size = gather(packet->bytes, sizeof packet->bytes, parts, count);
  struct ibv_sge bytes = {(uintptr_t)packet, (uint32_t)(sizeof packet->token + size), device->pinned->lkey};
  struct ibv_send_wr request = {
      .wr_id = index, .sg_list = &bytes, .num_sge = 1, .opcode = IBV_WR_SEND, .send_flags = IBV_SEND_SIGNALED};
  if (bytes.length <= device->inline_size) request.send_flags |= IBV_SEND_INLINE;
  if (!device_send(pair->queue, &request)) {
    pair->failure = "the device refuses to send";
    device->failed = true;  // it may hold the request nevertheless
  }
  list_remove(&slot->node);
  pair->sending++;
  verbs.sending++;
  return pair->failure ? WIRE_BROKEN : (ssize_t)size;
}

static ssize_t pair_read(struct wire *wire, void *to, size_t room) {
  struct pair *pair = pair_of(wire);
  size_t done = 0;
  EACH(at, &pair->unread) {
    struct slot *slot = CONTAINER(at, struct slot, node);
    const size_t size = smaller(room - done, slot->end - slot->begin);
    memcpy((char *)to + done, verbs.device.packets[slot - verbs.device.slots].bytes + slot->begin, size);
    done += size;
    slot->begin += size;
    if (slot->begin < slot->end) return (ssize_t)done;
    device_receive(&verbs.device, slot);
  }
  if (!pair->failure) list_remove(&wire->polled);
  return pair->failure && done == 0 ? WIRE_BROKEN : (ssize_t)done;
}

static void destroy(void *item) {
  struct pair *pair = item;
  ibv()->destroy_qp(pair->queue);
  free(pair);
}

static void pair_close(struct wire *wire) {
  struct pair *pair = pair_of(wire);
  verbs.open--;
  if (!pair->connected) {
    map_remove(&verbs.pairs, pair->number);
    destroy(pair);
    return;
  }
  struct ibv_qp_attr flush = {.qp_state = IBV_QPS_ERR};
  if (ibv()->modify_qp(pair->queue, &flush, IBV_QP_STATE) != 0) verbs.device.failed = true;
  EACH(at, &pair->unread) device_receive(&verbs.device, CONTAINER(at, struct slot, node));
  pair->retired = true;
  verbs.retired++;
}

static struct pair *pair_new(struct device *device) {
  struct ibv_qp *queue = device_new_queue(device);
  if (!queue) return NULL;
  struct pair *pair = allocate(sizeof *pair, 0);
  pair->number = queue->qp_num;
  pair->wire = (struct wire){.kind = WIRE_VERBS, .write = pair_write, .read = pair_read, .close = pair_close};
  pair->queue = queue;
  pair->token = random_number();
  list_init(&pair->unread);
  map_add(&verbs.pairs, pair);
  if (++verbs.open > verbs.most_open) verbs.most_open = verbs.open;
  return pair;
}

struct wire *verbs_create(struct list *polled, struct verbs_address *own, const char **problem) {
  struct device *device = &verbs.device;
  const struct port *port = &device->port;
  *problem = device->problem;
  if (!port->context && (*device->problem || !device_open(device))) return NULL;
  struct pair *pair = pair_new(device);
  *problem = "the device gives no further queue pair (raise ulimit -l, or use fewer ranks per node)";
  if (!pair) return NULL;
  pair->polled = polled;
  *own = (struct verbs_address){.token = pair->token,
                                .queue_pair = pair->queue->qp_num,
                                .lid = port_is_roce(port) ? 0 : port->attributes.lid,
                                .mtu = (uint16_t)port->attributes.active_mtu};
  memcpy(own->gid, port->gid.raw, sizeof own->gid);
  return &pair->wire;
}

static struct ibv_ah_attr path_to(const struct port *port, const struct verbs_address *other) {
  struct ibv_ah_attr path = {.dlid = other->lid, .sl = port->service_level, .port_num = port->number};
  if (port_is_roce(port) || port->attributes.flags & IBV_QPF_GRH_REQUIRED) {
    path.is_global = 1;
    path.grh = (struct ibv_global_route){
        .sgid_index = port->gid_index, .hop_limit = HOP_LIMIT, .traffic_class = port->traffic_class};
    memcpy(path.grh.dgid.raw, other->gid, sizeof other->gid);
  }
  return path;
}

// connect_pair returns 0 or an errno.
static int connect_pair(const struct pair *pair, const struct verbs_address *other) {
  static const struct {
    enum ibv_qp_state state;
    int mask;
  } steps[] = {
      {IBV_QPS_INIT, IBV_QP_PKEY_INDEX | IBV_QP_PORT | IBV_QP_ACCESS_FLAGS},
      {IBV_QPS_RTR, IBV_QP_AV | IBV_QP_PATH_MTU | IBV_QP_DEST_QPN | IBV_QP_RQ_PSN | IBV_QP_MAX_DEST_RD_ATOMIC |
                        IBV_QP_MIN_RNR_TIMER},
      {IBV_QPS_RTS, IBV_QP_TIMEOUT | IBV_QP_RETRY_CNT | IBV_QP_RNR_RETRY | IBV_QP_SQ_PSN | IBV_QP_MAX_QP_RD_ATOMIC},
  };
  const struct port *port = &verbs.device.port;
  struct ibv_qp_attr attributes = {
      .pkey_index = port->key_index,
      .port_num = port->number,
      .ah_attr = path_to(port, other),
      .path_mtu = (enum ibv_mtu)smaller(port->attributes.active_mtu, other->mtu),
      .dest_qp_num = other->queue_pair,
      .rq_psn = other->token & SEQUENCE_MASK,
      .sq_psn = pair->token & SEQUENCE_MASK,
      .max_dest_rd_atomic = 1,
      .max_rd_atomic = 1,
      .min_rnr_timer = RNR_PAUSE,
      .timeout = ACK_TIMEOUT,
      .retry_cnt = MOST_RETRIES,
      .rnr_retry = MOST_RETRIES,
  };
  int error = 0;
  for (size_t i = 0; i < COUNT(steps) && !error; i++) {
    attributes.qp_state = steps[i].state;
    error = ibv()->modify_qp(pair->queue, &attributes, IBV_QP_STATE | steps[i].mask);
  }
  return error;
}

static struct host *host_of(const struct verbs_address *address) {
  union ibv_gid gid;
  memcpy(&gid, address->gid, sizeof gid);
  const uint64_t key = gid.global.subnet_prefix * 31 + gid.global.interface_id;
  struct host *host = map_find(&verbs.hosts, key);
  if (host) return host;
  host = allocate(sizeof *host, 0);
  host->key = key;
  map_add(&verbs.hosts, host);
  return host;
}

// mismatch returns why the ports cannot reach each other, if their addresses show that. In another subnet the
// LID would be that of a stranger.
static const char *mismatch(const struct port *port, const struct verbs_address *other) {
  if (port_is_roce(port) != (other->lid == 0)) return "one port is InfiniBand, the other RoCE";
  if (port_is_roce(port) || memcmp(port->gid.raw, other->gid, sizeof port->gid.global.subnet_prefix) == 0) return NULL;
  return "the ports are in different InfiniBand subnets";
}

bool verbs_connect(struct wire *wire, const struct verbs_address *other, bool ready) {
  struct pair *pair = pair_of(wire);
  pair->failure = mismatch(&verbs.device.port, other);
  if (pair->failure) return false;
  struct host *host = host_of(other);
  const int error = host->timeouts < TIMEOUTS_PER_HOST ? connect_pair(pair, other) : ETIMEDOUT;
  host->timeouts = error == ETIMEDOUT ? host->timeouts + 1 : 0;
  if (error) pair->failure = strerror(error);
  pair->other_token = other->token;
  pair->ready = ready;
  pair->connected = !error;
  return pair->connected;
}

const char *verbs_failure(const struct wire *wire) {
  const char *failure = pair_of(wire)->failure;
  return !failure && verbs.device.failed ? "the device has failed" : failure;
}

static void take_packet(struct pair *pair, const struct ibv_wc *completion) {
  struct slot *slot = &verbs.device.slots[completion->wr_id];
  const struct packet *packet = &verbs.device.packets[completion->wr_id];
  const size_t size = completion->byte_len - sizeof packet->token;
  // A foreign packet has taken the place of one of ours, so the stream cannot go on.
  if (!pair->failure && (size > sizeof packet->bytes || packet->token != pair->token)) {
    pair->failure = "a packet of another connection has come";
  }
  if (pair->failure || pair->retired) {
    device_receive(&verbs.device, slot);
    return;
  }
  slot->begin = 0;
  slot->end = size;
  list_add(&pair->unread, &slot->node);
  pair->ready = true;
}

static void take_completion(const struct ibv_wc *completion) {
  struct pair *pair = map_find(&verbs.pairs, completion->qp_num);
  if (!pair || completion->wr_id >= SLOTS) {
    verbs.device.failed = true;
    return;
  }
  if (completion->status != IBV_WC_SUCCESS && !pair->failure) pair->failure = ibv()->wc_status_str(completion->status);
  if (completion->wr_id < RECEIVE_SLOTS) {
    take_packet(pair, completion);
  } else {
    pair->sending--;
    verbs.sending--;
    list_add(&verbs.device.free_sends, &verbs.device.slots[completion->wr_id].node);
  }
  if (!pair->retired && (pair->failure || !list_empty(&pair->unread))) list_add(pair->polled, &pair->wire.polled);
}

bool verbs_poll(void) {
  if (!verbs.device.completions) return false;
  struct ibv_wc completions[POLL_BATCH];
  const int count = ibv_poll_cq(verbs.device.completions, POLL_BATCH, completions);
  if (count < 0) verbs.device.failed = true;
  for (int i = 0; i < count; i++) take_completion(&completions[i]);
  return count > 0;
}

bool verbs_needs_reset(void) {
  device_take_events(&verbs.device);
  return verbs.device.failed || verbs.retired > 2 * verbs.most_open + SPARE_RETIRED;
}

void verbs_close(void) {
  map_clear(&verbs.pairs, destroy);
  map_clear(&verbs.hosts, free);
  verbs.most_open = verbs.retired = verbs.sending = 0;
  device_close(&verbs.device);
}

void verbs_forked(void) {
  const struct ibv_context *context = verbs.device.port.context;
  if (!context) return;
  close(context->cmd_fd);
  close(context->async_fd);
  memset(&verbs, 0, sizeof verbs);
}

const struct device *verbs_device(void) { return &verbs.device; }
