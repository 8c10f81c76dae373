// fi_endpoint(3): reliable, and without connections as far as the program can see.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/settings.h"
#include "ofi/ofi.h"
#include "protocol/match.h"

static struct ofi_endpoint *owner(struct fid *fid) { return CONTAINER(fid, struct ofi_endpoint, fid.fid); }

static bool bind_side(struct side *side, struct queue *queue, uint64_t flags) {
  if (side->queue) return false;
  side->queue = queue;
  side->always = flags & FI_SELECTIVE_COMPLETION ? 0 : FI_COMPLETION;
  queue->users++;
  return true;
}

static bool bind_queue(struct ofi_endpoint *endpoint, struct queue *queue, uint64_t flags) {
  if (flags & FI_TRANSMIT && !bind_side(&endpoint->transmit, queue, flags)) return false;
  if (flags & FI_RECV && !bind_side(&endpoint->receive, queue, flags)) return false;
  for (int i = 0; i < DIRECTIONS; i++) {
    if (flags & (i == RECEIVES ? FI_RECV : FI_TRANSMIT)) endpoint->core.queues[i] = &queue->completed;
  }
  return true;
}

static bool bind_counter(struct ofi_endpoint *endpoint, struct ofi_counter *counter, uint64_t flags) {
  static const uint64_t kinds[] = {[SENDS] = FI_SEND, [RECEIVES] = FI_RECV, [READS] = FI_READ, [WRITES] = FI_WRITE};
  if (flags & (FI_REMOTE_READ | FI_REMOTE_WRITE)) return false;
  for (int i = 0; i < DIRECTIONS; i++) {
    if (!(flags & kinds[i])) continue;
    if (endpoint->counters[i]) return false;
    endpoint->counters[i] = counter;
    endpoint->core.counters[i] = &counter->counter;
    counter->users++;
  }
  return true;
}

static bool bind_vector(struct ofi_endpoint *endpoint, struct vector *vector) {
  if (endpoint->vector) return false;
  endpoint->vector = vector;
  vector->users++;
  return true;
}

static int endpoint_bind(struct fid *fid, struct fid *other, uint64_t flags) {
  bool bound = false;
  runtime_lock();
  switch (other->fclass) {
    case FI_CLASS_CQ: bound = bind_queue(owner(fid), CONTAINER(other, struct queue, fid.fid), flags); break;
    case FI_CLASS_CNTR: bound = bind_counter(owner(fid), CONTAINER(other, struct ofi_counter, fid.fid), flags); break;
    case FI_CLASS_AV: bound = bind_vector(owner(fid), CONTAINER(other, struct vector, fid.fid)); break;
    default: break;
  }
  runtime_unlock();
  return bound ? 0 : -FI_EINVAL;
}

static int endpoint_control(struct fid *fid, int command, void *argument) {
  if (command != FI_ENABLE) return -FI_ENOSYS;
  return owner(fid)->vector ? 0 : -FI_ENOAV;
}

static void print_statistics(const struct statistics *statistics) {
  (void)fprintf(stderr,
                "lampause fabric: closings=%" PRIu64 " resent=%" PRIu64 " socket_bytes=%" PRIu64 " shm_bytes=%" PRIu64
                " verbs_bytes=%" PRIu64 " ofi_bytes=%" PRIu64 "\n",
                statistics->closings, statistics->resent, statistics->bytes[WIRE_SOCKET], statistics->bytes[WIRE_SHM],
                statistics->bytes[WIRE_VERBS], statistics->bytes[WIRE_SITE]);
}

static int endpoint_close(struct fid *fid) {
  struct ofi_endpoint *endpoint = owner(fid);
  runtime_leave(&endpoint->network);
  if (settings()->statistics) print_statistics(&endpoint->core.statistics);
  runtime_lock();
  endpoint_destroy(&endpoint->core);
  for (int i = 0; i < DIRECTIONS; i++) {
    if (endpoint->counters[i]) endpoint->counters[i]->users--;
  }
  if (endpoint->transmit.queue) endpoint->transmit.queue->users--;
  if (endpoint->receive.queue) endpoint->receive.queue->users--;
  if (endpoint->vector) endpoint->vector->users--;
  endpoint->domain->users--;
  runtime_unlock();
  free(endpoint);
  return 0;
}

static ssize_t endpoint_cancel(struct fid *fid, void *context) {
  runtime_lock();
  match_cancel(&owner(fid)->core, context);
  runtime_unlock();
  return 0;
}

static bool known_option(int level, int name, size_t size) {
  return level == FI_OPT_ENDPOINT && name == FI_OPT_MIN_MULTI_RECV && size == sizeof(size_t);
}

static int get_option(struct fid *fid, int level, int name, void *value, size_t *size) {
  if (!known_option(level, name, *size)) return -FI_ENOPROTOOPT;
  memcpy(value, &owner(fid)->core.multi_minimum, *size);
  return 0;
}

static int set_option(struct fid *fid, int level, int name, const void *value, size_t size) {
  if (!known_option(level, name, size)) return -FI_ENOPROTOOPT;
  runtime_lock();
  memcpy(&owner(fid)->core.multi_minimum, value, size);
  runtime_unlock();
  return 0;
}

static int get_name(struct fid *fid, void *name, size_t *size) {
  const size_t room = *size;
  *size = sizeof(struct name);
  if (room < *size) return -FI_ETOOSMALL;
  memcpy(name, &owner(fid)->core.name, *size);
  return 0;
}

static struct fi_ops object_ops = {
    .size = sizeof object_ops,
    .close = endpoint_close,
    .bind = endpoint_bind,
    .control = endpoint_control,
    .ops_open = NOT_OFFERED,
};

static struct fi_ops_ep endpoint_ops = {
    .size = sizeof endpoint_ops,
    .cancel = endpoint_cancel,
    .getopt = get_option,
    .setopt = set_option,
    .tx_ctx = NOT_OFFERED,
    .rx_ctx = NOT_OFFERED,
    .rx_size_left = NOT_OFFERED,
    .tx_size_left = NOT_OFFERED,
};

static struct fi_ops_cm name_ops = {
    .size = sizeof name_ops,
    .setname = NOT_OFFERED,
    .getname = get_name,
    .getpeer = NOT_OFFERED,
    .connect = NOT_OFFERED,
    .shutdown = NOT_OFFERED,
};

int endpoint_open(struct fid_domain *domain, struct fi_info *info, struct fid_ep **result, void *context) {
  struct ofi_endpoint *endpoint = allocate(sizeof *endpoint, 0);
  endpoint->fid = (struct fid_ep){
      .fid = {FI_CLASS_EP, context, &object_ops},
      .ops = &endpoint_ops,
      .cm = &name_ops,
      .msg = &untagged_ops,
      .rma = &rma_ops,
      .tagged = &tagged_ops,
      .atomic = &atomic_ops,
  };
  endpoint->domain = CONTAINER(domain, struct domain, fid);
  endpoint->directed = info->caps & FI_DIRECTED_RECV;
  if (info->tx_attr) endpoint->transmit.defaults = info->tx_attr->op_flags;
  if (info->rx_attr) endpoint->receive.defaults = info->rx_attr->op_flags;
  endpoint_init(&endpoint->core, &endpoint->domain->regions, settings()->buffer_limit);
  const int error = runtime_join(&endpoint->network, &endpoint->core);
  if (error) {
    free(endpoint);
    return -error;
  }
  runtime_lock();
  endpoint->domain->users++;
  runtime_unlock();
  *result = &endpoint->fid;
  return 0;
}
