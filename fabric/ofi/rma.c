// fi_rma(3), without completions at the target.
#include "ofi/transfer.h"

static ssize_t access_message(struct fid_ep *ep, const struct fi_msg_rma *msg, uint64_t kind, uint64_t flags) {
  struct span local;
  if (flags & FI_REMOTE_CQ_DATA) return -FI_EBADFLAGS;
  if (msg->rma_iov_count != 1 || !span_from(&local, msg->msg_iov, msg->iov_count) || local.size > msg->rma_iov->len) {
    return -FI_EINVAL;
  }
  return TRANSFER(ep, .parts = msg->msg_iov, .count = msg->iov_count, .address = msg->addr, .context = msg->context,
                  .flags = FI_RMA | kind | transmit_flags(ep, flags), .key = msg->rma_iov->key,
                  .offset = msg->rma_iov->addr);
}

static ssize_t rma_readv(struct fid_ep *ep, const struct iovec *iov, void **desc, size_t count, fi_addr_t from,
                         uint64_t offset, uint64_t key, void *context) {
  return TRANSFER(ep, .parts = iov, .count = count, .address = from, .context = context,
                  .flags = FI_RMA | FI_READ | transmit_defaults(ep), .key = key, .offset = offset);
}

static ssize_t rma_read(struct fid_ep *ep, void *buf, size_t len, void *desc, fi_addr_t from, uint64_t offset,
                        uint64_t key, void *context) {
  return rma_readv(ep, &(struct iovec){buf, len}, NULL, 1, from, offset, key, context);
}

static ssize_t rma_readmsg(struct fid_ep *ep, const struct fi_msg_rma *msg, uint64_t flags) {
  return access_message(ep, msg, FI_READ, flags);
}

static ssize_t rma_writev(struct fid_ep *ep, const struct iovec *iov, void **desc, size_t count, fi_addr_t to,
                          uint64_t offset, uint64_t key, void *context) {
  return TRANSFER(ep, .parts = iov, .count = count, .address = to, .context = context,
                  .flags = FI_RMA | FI_WRITE | transmit_defaults(ep), .key = key, .offset = offset);
}

static ssize_t rma_write(struct fid_ep *ep, const void *buf, size_t len, void *desc, fi_addr_t to, uint64_t offset,
                         uint64_t key, void *context) {
  return rma_writev(ep, &(struct iovec){(void *)buf, len}, NULL, 1, to, offset, key, context);
}

static ssize_t rma_writemsg(struct fid_ep *ep, const struct fi_msg_rma *msg, uint64_t flags) {
  return access_message(ep, msg, FI_WRITE, flags);
}

static ssize_t rma_inject(struct fid_ep *ep, const void *buf, size_t len, fi_addr_t to, uint64_t offset, uint64_t key) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .flags = FI_RMA | FI_WRITE | FI_INJECT, .key = key,
                  .offset = offset);
}

struct fi_ops_rma rma_ops = {
    .size = sizeof rma_ops,
    .read = rma_read,
    .readv = rma_readv,
    .readmsg = rma_readmsg,
    .write = rma_write,
    .writev = rma_writev,
    .writemsg = rma_writemsg,
    .inject = rma_inject,
    .writedata = NOT_OFFERED,
    .injectdata = NOT_OFFERED,
};
