// A mock of libibverbs.so.1, whose devices have one port each. $MOCK_VERBS lists them, separated by spaces:
//
//   NAME,NETWORK,LANE-SPEED,P_KEY/P_KEY/...[,FAULT]
//
// A network is a number: 0 to 9 are InfiniBand with that subnet prefix, the others RoCE. The speed is the bit of
// ibv_port_attr. Faults are open, down, srq, qp and inline. A packet is appended to a file in $MOCK_VERBS_DIR,
// which only ports of the same network and partition find. Each connection adds a line to "paths" there.
#include <endian.h>
#include <fcntl.h>
#include <infiniband/verbs.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/uio.h>
#include <unistd.h>

#include "wire/verbs_device.h"

#undef ibv_query_port
#undef ibv_reg_mr

enum { MOST_DEVICES = 8, KEYS = 4, FIRST_ROCE = 10, PAIRS = 4096 };

struct adapter {
  struct ibv_device device;
  unsigned long network, speed, keys[KEYS];
  char fault[8];
};

struct context {
  struct ibv_context verbs;
  uint32_t mailbox, pairs;  // a queue pair's number is their sum
  uint32_t destinations[PAIRS];
  unsigned long key;
  struct ibv_wc sent[SEND_SLOTS];
  struct {
    uint64_t id;
    void *room;
  } receives[RECEIVE_SLOTS];
  size_t sent_count, receive_count;
};

struct letter {
  uint32_t to, size;
};

static struct adapter adapters[MOST_DEVICES];

static struct adapter *adapter_of(const struct ibv_context *context) { return (struct adapter *)context->device; }

static bool faulty(const struct ibv_context *context, const char *fault) {
  errno = EOPNOTSUPP;
  return strcmp(adapter_of(context)->fault, fault) == 0;
}

static const char *file_of(const struct context *context, uint32_t pair) {
  static char path[4096];
  (void)snprintf(path, sizeof path, "%s/%lu-%lx-%x", getenv("MOCK_VERBS_DIR"), adapter_of(&context->verbs)->network,
                 context->key & 0x7fff, pair / PAIRS);
  return path;
}

static void *pointer(uint64_t address) { return (void *)address; }  // NOLINT(performance-no-int-to-ptr)

static int post_send(struct ibv_qp *queue, struct ibv_send_wr *request, struct ibv_send_wr **refused) {
  struct context *context = (struct context *)queue->context;
  struct letter letter = {context->destinations[queue->qp_num % PAIRS], request->sg_list->length};
  const struct iovec parts[] = {{&letter, sizeof letter}, {pointer(request->sg_list->addr), letter.size}};
  if (request->send_flags & IBV_SEND_INLINE && faulty(queue->context, "inline")) return EINVAL;
  const int fd = open(file_of(context, letter.to), O_WRONLY | O_APPEND);
  const bool sent = fd >= 0 && writev(fd, parts, COUNT(parts)) > 0;
  if (fd >= 0) close(fd);
  context->sent[context->sent_count++] = (struct ibv_wc){
      .wr_id = request->wr_id, .qp_num = queue->qp_num, .status = sent ? IBV_WC_SUCCESS : IBV_WC_RETRY_EXC_ERR};
  return 0;
}

static int post_receive(struct ibv_srq *queue, struct ibv_recv_wr *request, struct ibv_recv_wr **refused) {
  struct context *context = (struct context *)queue->context;
  context->receives[context->receive_count].id = request->wr_id;
  context->receives[context->receive_count++].room = pointer(request->sg_list->addr);
  return 0;
}

static int poll_queue(struct ibv_cq *queue, int room, struct ibv_wc *completion) {
  struct context *context = (struct context *)queue->context;
  if (context->sent_count > 0) {
    *completion = context->sent[--context->sent_count];
    return 1;
  }
  const int fd = context->verbs.cmd_fd;
  if (context->receive_count == 0 || fd < 0) return 0;
  struct letter letter;
  const size_t last = context->receive_count - 1;
  const struct iovec parts[] = {{&letter, sizeof letter}, {context->receives[last].room, PACKET_SIZE}};
  const off_t at = lseek(fd, 0, SEEK_CUR);
  const ssize_t size = preadv(fd, parts, COUNT(parts), at);
  if (size < (ssize_t)sizeof letter || (size_t)size < sizeof letter + letter.size) return 0;
  lseek(fd, (off_t)(sizeof letter + letter.size), SEEK_CUR);
  context->receive_count--;
  *completion = (struct ibv_wc){.wr_id = context->receives[last].id, .qp_num = letter.to, .byte_len = letter.size};
  return 1;
}

struct ibv_device **ibv_get_device_list(int *count) {
  static struct ibv_device *list[MOST_DEVICES + 1];
  int found = 0;
  for (char *at = getenv("MOCK_VERBS"); at && *at && found < MOST_DEVICES; at += strspn(at, " ")) {
    struct adapter *adapter = &adapters[found];
    memcpy(adapter->device.name, at, strcspn(at, ","));
    adapter->network = strtoul(strchr(at, ',') + 1, &at, 0);
    adapter->speed = strtoul(at + 1, &at, 0);
    for (int i = 0; i < KEYS && (i == 0 || *at == '/'); i++) adapter->keys[i] = strtoul(at + 1, &at, 16);
    if (*at == ',') memcpy(adapter->fault, at + 1, strcspn(at + 1, " "));
    at += strcspn(at, " ");
    list[found++] = &adapter->device;
  }
  if (count) *count = found;
  return list;
}

struct ibv_context *ibv_open_device(struct ibv_device *device) {
  if (faulty(&(struct ibv_context){.device = device}, "open")) return NULL;
  struct context *context = calloc(1, sizeof *context);
  if (!context || getrandom(&context->mailbox, sizeof context->mailbox, 0) < 0) abort();
  context->mailbox -= context->mailbox % PAIRS;
  context->verbs = (struct ibv_context){
      .device = device,
      .ops = {.post_send = post_send, .post_srq_recv = post_receive, .poll_cq = poll_queue},
      .cmd_fd = -1,
      .async_fd = open("/dev/null", O_RDONLY),
  };
  return &context->verbs;
}

int ibv_close_device(struct ibv_context *context) {
  if (context->cmd_fd >= 0) close(context->cmd_fd);
  close(context->async_fd);
  free(context);
  return 0;
}

int ibv_query_device(struct ibv_context *context, struct ibv_device_attr *attributes) {
  *attributes = (struct ibv_device_attr){.phys_port_cnt = 1, .max_qp = 131072};
  return 0;
}

int ibv_query_port(struct ibv_context *context, uint8_t port, struct _compat_ibv_port_attr *attributes) {
  *(struct ibv_port_attr *)attributes = (struct ibv_port_attr){
      .state = faulty(context, "down") ? IBV_PORT_DOWN : IBV_PORT_ACTIVE,
      .link_layer = adapter_of(context)->network < FIRST_ROCE ? IBV_LINK_LAYER_INFINIBAND : IBV_LINK_LAYER_ETHERNET,
      .active_mtu = IBV_MTU_4096,
      .active_width = 2,  // four lanes
      .active_speed = (uint8_t)adapter_of(context)->speed,
      .lid = 1,  // as irdma says of RoCE, too
      .gid_tbl_len = 4,
      .pkey_tbl_len = KEYS,
  };
  return 0;
}

int ibv_query_gid(struct ibv_context *context, uint8_t port, int index, union ibv_gid *gid) {
  gid->global.subnet_prefix = htobe64(adapter_of(context)->network);
  gid->global.interface_id = 1;
  return 0;
}

int ibv_query_pkey(struct ibv_context *context, uint8_t port, int index, __be16 *key) {
  *key = htobe16((uint16_t)adapter_of(context)->keys[index]);
  return 0;
}

// object makes any of the structs that begin with their context. Those that are not freed show as leaks.
static void *object(struct ibv_context *context, size_t size) {
  struct ibv_context **made = calloc(1, size);
  if (!made) abort();
  *made = context;
  return made;
}

struct ibv_pd *ibv_alloc_pd(struct ibv_context *context) {
  return object(context, sizeof(struct ibv_pd));
}

struct ibv_mr *ibv_reg_mr(struct ibv_pd *domain, void *address, size_t size, int access) {
  return object(domain->context, sizeof(struct ibv_mr));
}

struct ibv_cq *ibv_create_cq(struct ibv_context *context, int size, void *own, struct ibv_comp_channel *channel,
                             int vector) {
  return object(context, sizeof(struct ibv_cq));
}

struct ibv_srq *ibv_create_srq(struct ibv_pd *domain, struct ibv_srq_init_attr *attributes) {
  return faulty(domain->context, "srq") ? NULL : object(domain->context, sizeof(struct ibv_srq));
}

struct ibv_qp *ibv_create_qp(struct ibv_pd *domain, struct ibv_qp_init_attr *attributes) {
  struct context *context = (struct context *)domain->context;
  if (faulty(domain->context, "qp") || context->pairs == PAIRS) return NULL;
  if (attributes->cap.max_inline_data > 0 && faulty(domain->context, "inline")) return NULL;
  struct ibv_qp *queue = object(domain->context, sizeof *queue);
  queue->qp_num = context->mailbox + context->pairs++;
  return queue;
}

int ibv_modify_qp(struct ibv_qp *queue, struct ibv_qp_attr *attributes, int mask) {
  struct context *context = (struct context *)queue->context;
  if (mask & IBV_QP_PKEY_INDEX && context->verbs.cmd_fd < 0) {
    context->key = adapter_of(queue->context)->keys[attributes->pkey_index];
    context->verbs.cmd_fd = open(file_of(context, queue->qp_num), O_RDONLY | O_CREAT, 0600);
  }
  if (!(mask & IBV_QP_AV)) return 0;
  context->destinations[queue->qp_num % PAIRS] = attributes->dest_qp_num;
  const struct ibv_ah_attr *path = &attributes->ah_attr;
  char name[4096];
  (void)snprintf(name, sizeof name, "%s/paths", getenv("MOCK_VERBS_DIR"));
  FILE *paths = fopen(name, "a");
  if (!paths) return errno;
  (void)fprintf(paths, "%s pkey=%lx sl=%u class=%u gid=%u\n", queue->context->device->name, context->key, path->sl,
                path->grh.traffic_class, path->grh.sgid_index);
  return fclose(paths) == 0 ? 0 : errno;
}

#define FREES(function, type)     \
  int function(struct type *it) { \
    free(it);                     \
    return 0;                     \
  }
FREES(ibv_dealloc_pd, ibv_pd)
FREES(ibv_dereg_mr, ibv_mr)
FREES(ibv_destroy_cq, ibv_cq)
FREES(ibv_destroy_srq, ibv_srq)
FREES(ibv_destroy_qp, ibv_qp)

int ibv_fork_init(void) { return 0; }
void ibv_free_device_list(struct ibv_device **list) {}
const char *ibv_wc_status_str(enum ibv_wc_status status) { return "transport retry counter exceeded"; }
int ibv_get_async_event(struct ibv_context *context, struct ibv_async_event *event) { return -1; }
void ibv_ack_async_event(struct ibv_async_event *event) {}
