// fi_msg(3).
#include "ofi/transfer.h"

#define SENT (FI_SEND | FI_MSG)

static ssize_t untagged_recvv(struct fid_ep *ep, const struct iovec *iov, void **desc, size_t count, fi_addr_t from,
                              void *context) {
  return TRANSFER(ep, .parts = iov, .count = count, .address = from, .context = context,
                  .flags = receive_defaults(ep, FI_MSG));
}

static ssize_t untagged_recv(struct fid_ep *ep, void *buf, size_t len, void *desc, fi_addr_t from, void *context) {
  return untagged_recvv(ep, &(struct iovec){buf, len}, NULL, 1, from, context);
}

static ssize_t untagged_recvmsg(struct fid_ep *ep, const struct fi_msg *msg, uint64_t flags) {
  return TRANSFER(ep, .parts = msg->msg_iov, .count = msg->iov_count, .address = msg->addr, .context = msg->context,
                  .flags = receive_flags(ep, FI_MSG, flags));
}

static ssize_t untagged_sendv(struct fid_ep *ep, const struct iovec *iov, void **desc, size_t count, fi_addr_t to,
                              void *context) {
  return TRANSFER(ep, .parts = iov, .count = count, .address = to, .context = context,
                  .flags = SENT | transmit_defaults(ep));
}

static ssize_t untagged_send(struct fid_ep *ep, const void *buf, size_t len, void *desc, fi_addr_t to, void *context) {
  return untagged_sendv(ep, &(struct iovec){(void *)buf, len}, NULL, 1, to, context);
}

static ssize_t untagged_sendmsg(struct fid_ep *ep, const struct fi_msg *msg, uint64_t flags) {
  return TRANSFER(ep, .parts = msg->msg_iov, .count = msg->iov_count, .address = msg->addr, .context = msg->context,
                  .flags = SENT | transmit_flags(ep, flags), .cq_data = msg->data);
}

static ssize_t untagged_senddata(struct fid_ep *ep, const void *buf, size_t len, void *desc, uint64_t data,
                                 fi_addr_t to, void *context) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .context = context,
                  .flags = SENT | FI_REMOTE_CQ_DATA | transmit_defaults(ep), .cq_data = data);
}

static ssize_t untagged_inject(struct fid_ep *ep, const void *buf, size_t len, fi_addr_t to) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .flags = SENT | FI_INJECT);
}

static ssize_t untagged_injectdata(struct fid_ep *ep, const void *buf, size_t len, uint64_t data, fi_addr_t to) {
  return TRANSFER(ep, ONE_PART(buf, len), .address = to, .flags = SENT | FI_INJECT | FI_REMOTE_CQ_DATA,
                  .cq_data = data);
}

struct fi_ops_msg untagged_ops = {
    .size = sizeof untagged_ops,
    .recv = untagged_recv,
    .recvv = untagged_recvv,
    .recvmsg = untagged_recvmsg,
    .send = untagged_send,
    .sendv = untagged_sendv,
    .sendmsg = untagged_sendmsg,
    .inject = untagged_inject,
    .senddata = untagged_senddata,
    .injectdata = untagged_injectdata,
};
