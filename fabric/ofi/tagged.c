// fi_tagged(3).
#include "ofi/transfer.h"

#define SENT (FI_SEND | FI_TAGGED)

static ssize_t tagged_recvv(struct fid_ep *ep, const struct iovec *iov, void **desc, size_t count, fi_addr_t from,
                            uint64_t tag, uint64_t ignore, void *context) {
  return TRANSFER(ep, .parts = iov, .count = count, .address = from, .context = context,
                  .flags = receive_defaults(ep, FI_TAGGED), .tag = tag, .ignore = ignore);
}

static ssize_t tagged_recv(struct fid_ep *ep, void *buf, size_t len, void *desc, fi_addr_t from, uint64_t tag,
                           uint64_t ignore, void *context) {
  return tagged_recvv(ep, &(struct iovec){buf, len}, NULL, 1, from, tag, ignore, context);
}

static ssize_t tagged_recvmsg(struct fid_ep *ep, const struct fi_msg_tagged *msg, uint64_t flags) {
  return TRANSFER(ep, .parts = msg->msg_iov, .count = flags & (FI_PEEK | FI_DISCARD) ? 0 : msg->iov_count,
                  .address = msg->addr, .context = msg->context, .flags = receive_flags(ep, FI_TAGGED, flags),
                  .tag = msg->tag, .ignore = msg->ignore);
}

static ssize_t tagged_sendv(struct fid_ep *ep, const struct iovec *iov, void **desc, size_t count, fi_addr_t to,
                            uint64_t tag, void *context) {
  return TRANSFER(ep, .parts = iov, .count = count, .address = to, .context = context,
                  .flags = SENT | transmit_defaults(ep), .tag = tag);
}

static ssize_t tagged_send(struct fid_ep *ep, const void *buf, size_t len, void *desc, fi_addr_t to, uint64_t tag,
                           void *context) {
  return tagged_sendv(ep, &(struct iovec){(void *)buf, len}, NULL, 1, to, tag, context);
}

static ssize_t tagged_sendmsg(struct fid_ep *ep, const struct fi_msg_tagged *msg, uint64_t flags) {
  return TRANSFER(ep, .parts = msg->msg_iov, .count = msg->iov_count, .address = msg->addr, .context = msg->context,
                  .flags = SENT | transmit_flags(ep, flags), .tag = msg->tag, .cq_data = msg->data);
}

static ssize_t tagged_senddata(struct fid_ep *ep, const void *buf, size_t len, void *desc, uint64_t data, fi_addr_t to,
                               uint64_t tag, void *context) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .context = context,
                  .flags = SENT | FI_REMOTE_CQ_DATA | transmit_defaults(ep), .tag = tag, .cq_data = data);
}

static ssize_t tagged_inject(struct fid_ep *ep, const void *buf, size_t len, fi_addr_t to, uint64_t tag) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .flags = SENT | FI_INJECT, .tag = tag);
}

static ssize_t tagged_injectdata(struct fid_ep *ep, const void *buf, size_t len, uint64_t data, fi_addr_t to,
                                 uint64_t tag) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .flags = SENT | FI_INJECT | FI_REMOTE_CQ_DATA, .tag = tag,
                  .cq_data = data);
}

struct fi_ops_tagged tagged_ops = {
    .size = sizeof tagged_ops,
    .recv = tagged_recv,
    .recvv = tagged_recvv,
    .recvmsg = tagged_recvmsg,
    .send = tagged_send,
    .sendv = tagged_sendv,
    .sendmsg = tagged_sendmsg,
    .inject = tagged_inject,
    .senddata = tagged_senddata,
    .injectdata = tagged_injectdata,
};
