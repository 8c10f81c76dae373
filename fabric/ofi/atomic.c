// fi_atomic(3), for one integer at a time and without the calls for vectors.
#include "protocol/atomic.h"

#include <string.h>

#include "ofi/transfer.h"

// update takes a NULL `result` or `compare` where the call has none.
static ssize_t update(struct fid_ep *ep, const struct fi_msg_atomic *msg, const void *compare, void *result,
                      uint64_t options) {
  const size_t width = atomic_width(msg->datatype, msg->op);
  if (width == 0 || (msg->op == FI_CSWAP) != (compare != NULL)) return -FI_EOPNOTSUPP;
  if (msg->rma_iov_count != 1 || msg->rma_iov->count != 1) return -FI_EMSGSIZE;
  struct operands operands = {.op = msg->op, .datatype = msg->datatype};
  if (msg->op != FI_ATOMIC_READ) memcpy(&operands.value, msg->msg_iov->addr, width);
  if (compare) memcpy(&operands.compare, compare, width);
  return TRANSFER(ep, ONE_PART(result, result ? width : 0), .address = msg->addr, .context = msg->context,
                  .flags = FI_ATOMIC | (result ? FI_READ : FI_WRITE) | options, .key = msg->rma_iov->key,
                  .offset = msg->rma_iov->addr, .operands = &operands);
}

static ssize_t compare_message(struct fid_ep *ep, const struct fi_msg_atomic *msg, const struct fi_ioc *compare,
                               void **compare_desc, size_t compare_count, struct fi_ioc *result, void **result_desc,
                               size_t result_count, uint64_t flags) {
  return update(ep, msg, compare_count ? compare->addr : NULL, result_count ? result->addr : NULL,
                transmit_flags(ep, flags));
}

static ssize_t fetch_message(struct fid_ep *ep, const struct fi_msg_atomic *msg, struct fi_ioc *result,
                             void **result_desc, size_t result_count, uint64_t flags) {
  return compare_message(ep, msg, NULL, NULL, 0, result, NULL, result_count, flags);
}

static ssize_t write_message(struct fid_ep *ep, const struct fi_msg_atomic *msg, uint64_t flags) {
  return fetch_message(ep, msg, NULL, NULL, 0, flags);
}

static ssize_t compare_one(struct fid_ep *ep, const void *buf, size_t count, void *desc, const void *compare,
                           void *compare_desc, void *result, void *result_desc, fi_addr_t to, uint64_t offset,
                           uint64_t key, enum fi_datatype datatype, enum fi_op op, void *context) {
  const struct fi_msg_atomic msg = {.msg_iov = &(struct fi_ioc){(void *)buf, count},
                                    .addr = to,
                                    .rma_iov = &(struct fi_rma_ioc){offset, count, key},
                                    .rma_iov_count = 1,
                                    .datatype = datatype,
                                    .op = op,
                                    .context = context};
  return update(ep, &msg, compare, result, transmit_defaults(ep));
}

static ssize_t fetch_one(struct fid_ep *ep, const void *buf, size_t count, void *desc, void *result, void *result_desc,
                         fi_addr_t to, uint64_t offset, uint64_t key, enum fi_datatype datatype, enum fi_op op,
                         void *context) {
  return compare_one(ep, buf, count, NULL, NULL, NULL, result, NULL, to, offset, key, datatype, op, context);
}

static ssize_t write_one(struct fid_ep *ep, const void *buf, size_t count, void *desc, fi_addr_t to, uint64_t offset,
                         uint64_t key, enum fi_datatype datatype, enum fi_op op, void *context) {
  return fetch_one(ep, buf, count, NULL, NULL, NULL, to, offset, key, datatype, op, context);
}

static int valid(enum fi_datatype datatype, enum fi_op op, bool compares, size_t *count) {
  *count = atomic_width(datatype, op) > 0 && (op == FI_CSWAP) == compares;
  return *count ? 0 : -FI_EOPNOTSUPP;
}

static int update_valid(struct fid_ep *ep, enum fi_datatype datatype, enum fi_op op, size_t *count) {
  return valid(datatype, op, false, count);
}

static int compare_valid(struct fid_ep *ep, enum fi_datatype datatype, enum fi_op op, size_t *count) {
  return valid(datatype, op, true, count);
}

int atomic_query(struct fid_domain *domain, enum fi_datatype datatype, enum fi_op op, struct fi_atomic_attr *attr,
                 uint64_t flags) {
  attr->size = atomic_width(datatype, op);
  return valid(datatype, op, flags & FI_COMPARE_ATOMIC, &attr->count);
}

struct fi_ops_atomic atomic_ops = {
    .size = sizeof atomic_ops,
    .write = write_one,
    .writev = NOT_OFFERED,
    .writemsg = write_message,
    .inject = NOT_OFFERED,
    .readwrite = fetch_one,
    .readwritev = NOT_OFFERED,
    .readwritemsg = fetch_message,
    .compwrite = compare_one,
    .compwritev = NOT_OFFERED,
    .compwritemsg = compare_message,
    .writevalid = update_valid,
    .readwritevalid = update_valid,
    .compwritevalid = compare_valid,
};
