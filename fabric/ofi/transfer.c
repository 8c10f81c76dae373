#include "ofi/transfer.h"

#include "protocol/atomic.h"
#include "protocol/match.h"
#include "protocol/rma.h"
#include "protocol/send.h"

static struct peer *peer_at(struct ofi_endpoint *endpoint, fi_addr_t address) {
  const struct vector *vector = endpoint->vector;
  return vector && address < vector->count ? endpoint_peer(&endpoint->core, &vector->names[address]) : NULL;
}

static int start_receive(struct ofi_endpoint *endpoint, const struct transfer *transfer, struct request *request) {
  const bool claimed = (request->flags & (FI_PEEK | FI_CLAIM)) == FI_CLAIM;
  if (request->flags & FI_MULTI_RECV && request->buffer.count != 1) return -FI_EINVAL;
  if (endpoint->directed && !claimed && transfer->address != FI_ADDR_UNSPEC) {
    request->peer = peer_at(endpoint, transfer->address);
    if (!request->peer) return -FI_EINVAL;
  }
  if (request->flags & FI_PEEK) runtime_progress();
  const uint64_t last_id = endpoint->core.last_id;
  const int result = match_receive(&endpoint->core, request);
  if (endpoint->core.last_id != last_id) runtime_progress();  // a rendezvous has begun
  return result;
}

static int start_transmit(struct ofi_endpoint *endpoint, const struct transfer *transfer, struct request *request) {
  if (request->flags & FI_INJECT && request->buffer.size > EAGER_LIMIT) return -FI_EMSGSIZE;
  request->peer = peer_at(endpoint, transfer->address);
  if (!request->peer) return -FI_EINVAL;
  int result = 0;
  if (request->flags & FI_SEND) {
    result = send_message(request);
  } else if (transfer->operands) {
    result = atomic_start(request, transfer->key, transfer->offset, transfer->operands);
  } else {
    result = rma_start(request, transfer->key, transfer->offset);
  }
  if (result != 0 || !output_flush(request->peer)) runtime_progress();
  return result;
}

ssize_t transfer_start(struct ofi_endpoint *endpoint, const struct transfer *transfer) {
  struct request request = {.context = transfer->context,
                            .flags = transfer->flags,
                            .tag = transfer->tag,
                            .ignore = transfer->ignore,
                            .cq_data = transfer->cq_data};
  if (!span_from(&request.buffer, transfer->parts, transfer->count)) return -FI_EINVAL;
  runtime_lock();
  const int result = (request.flags & FI_RECV ? start_receive : start_transmit)(endpoint, transfer, &request);
  runtime_unlock();
  if (result == -FI_EAGAIN || request.flags & FI_PEEK) runtime_idle();
  return result;
}
