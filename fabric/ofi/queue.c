// fi_cq(3). The completed operations are the entries, so a queue never overflows.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "ofi/ofi.h"

static struct queue *queue_of(struct fid_cq *fid) { return CONTAINER(fid, struct queue, fid); }

// take removes an operation, and writes its entry. All formats begin alike, also that of errors.
static void take(struct operation *operation, void *to, size_t size) {
  const struct request *request = &operation->request;
  const uint64_t options =
      FI_COMPLETION | FI_INJECT | FI_PEEK | FI_CLAIM | FI_DISCARD | (request->flags & FI_RECV ? 0 : FI_REMOTE_CQ_DATA);
  const struct fi_cq_err_entry entry = {
      .op_context = request->context,
      .flags = request->flags & ~options,
      .len = operation->length,
      .buf = request->buffer.parts[0].iov_base,
      .data = request->cq_data,
      .tag = request->tag,
      .olen = operation->overflow,
      .err = operation->error,
      .prov_errno = operation->error,
  };
  memcpy(to, &entry, size);
  list_remove(&operation->node);
  free(operation);
}

static ssize_t queue_read(struct fid_cq *fid, void *entries, size_t room) {
  struct queue *queue = queue_of(fid);
  ssize_t otherwise = -FI_EAGAIN;
  size_t count = 0;
  runtime_lock();
  if (list_empty(&queue->completed) || room == 0) runtime_progress();
  EACH(at, &queue->completed) {
    struct operation *operation = CONTAINER(at, struct operation, node);
    otherwise = operation->error ? -FI_EAVAIL : 0;
    if (operation->error || count == room) break;
    take(operation, (char *)entries + count++ * queue->entry_size, queue->entry_size);
  }
  runtime_unlock();
  if (otherwise == -FI_EAGAIN) runtime_idle();
  return count > 0 ? (ssize_t)count : otherwise;
}

static ssize_t queue_read_error(struct fid_cq *fid, struct fi_cq_err_entry *entry, uint64_t flags) {
  struct list *completed = &queue_of(fid)->completed;
  runtime_lock();
  struct operation *first = list_empty(completed) ? NULL : CONTAINER(completed->next, struct operation, node);
  const bool found = first && first->error;
  if (found) {
    take(first, entry, offsetof(struct fi_cq_err_entry, err_data));
    entry->err_data_size = 0;
  }
  runtime_unlock();
  return found ? 1 : -FI_EAGAIN;
}

static ssize_t queue_wait(struct fid_cq *fid, void *entries, size_t room, const void *condition, int timeout) {
  for (const uint64_t began = clock_now();;) {
    const ssize_t result = queue_read(fid, entries, room);
    if (result != -FI_EAGAIN || expired(began, timeout)) return result;
    if (__atomic_exchange_n(&queue_of(fid)->signalled, false, __ATOMIC_SEQ_CST)) return result;
  }
}

static int queue_signal(struct fid_cq *fid) {
  __atomic_store_n(&queue_of(fid)->signalled, true, __ATOMIC_SEQ_CST);
  return 0;
}

static const char *queue_error_text(struct fid_cq *fid, int error, const void *data, char *text, size_t size) {
  if (text) (void)snprintf(text, size, "%s", error_text(error));
  return error_text(error);
}

static int queue_close(struct fid *fid) {
  struct queue *queue = CONTAINER(fid, struct queue, fid.fid);
  if (in_use(&queue->users)) return -FI_EBUSY;
  EACH(at, &queue->completed) free(CONTAINER(at, struct operation, node));
  free(queue);
  return 0;
}

int queue_open(struct fid_domain *domain, struct fi_cq_attr *attr, struct fid_cq **result, void *context) {
  static const size_t sizes[] = {
      [FI_CQ_FORMAT_UNSPEC] = sizeof(struct fi_cq_entry),        [FI_CQ_FORMAT_CONTEXT] = sizeof(struct fi_cq_entry),
      [FI_CQ_FORMAT_MSG] = sizeof(struct fi_cq_msg_entry),       [FI_CQ_FORMAT_DATA] = sizeof(struct fi_cq_data_entry),
      [FI_CQ_FORMAT_TAGGED] = sizeof(struct fi_cq_tagged_entry),
  };
  static struct fi_ops object = OBJECT_OPS(queue_close);
  static struct fi_ops_cq ops = {
      .size = sizeof ops,
      .read = queue_read,
      .readfrom = NOT_OFFERED,
      .readerr = queue_read_error,
      .sread = queue_wait,
      .sreadfrom = NOT_OFFERED,
      .signal = queue_signal,
      .strerror = queue_error_text,
  };
  if (attr->format >= COUNT(sizes) || attr->wait_obj > FI_WAIT_UNSPEC) return -FI_ENOSYS;
  struct queue *queue = allocate(sizeof *queue, 0);
  queue->fid = (struct fid_cq){.fid = {FI_CLASS_CQ, context, &object}, .ops = &ops};
  queue->entry_size = sizes[attr->format];
  list_init(&queue->completed);
  *result = &queue->fid;
  return 0;
}
