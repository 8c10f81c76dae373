#include "protocol/atomic.h"

#include <rdma/fi_domain.h>
#include <string.h>

#include "protocol/rma.h"

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "32 bits are kept in the first half of 64");

size_t atomic_width(uint32_t datatype, uint32_t op) {
  if (op > FI_CSWAP) return 0;
  if (datatype == FI_INT32 || datatype == FI_UINT32) return sizeof(uint32_t);
  return datatype == FI_INT64 || datatype == FI_UINT64 ? sizeof(uint64_t) : 0;
}

static bool less(uint32_t datatype, uint64_t a, uint64_t b) {
  if (datatype == FI_INT32) return (int32_t)a < (int32_t)b;
  return datatype == FI_INT64 ? (int64_t)a < (int64_t)b : a < b;
}

static uint64_t combine(const struct operands *operands, uint64_t old) {
  const uint64_t value = operands->value;
  switch (operands->op) {
    case FI_MIN: return less(operands->datatype, value, old) ? value : old;
    case FI_MAX: return less(operands->datatype, old, value) ? value : old;
    case FI_SUM: return old + value;
    case FI_PROD: return old * value;
    case FI_LOR: return old || value;
    case FI_LAND: return old && value;
    case FI_LXOR: return !old != !value;
    case FI_BOR: return old | value;
    case FI_BAND: return old & value;
    case FI_BXOR: return old ^ value;
    case FI_ATOMIC_WRITE: return value;
    case FI_CSWAP: return old == operands->compare ? value : old;
    default: return old;
  }
}

// apply returns the old value. Other ranks of the node may have the memory mapped, too.
static uint64_t apply(const struct operands *operands, void *at, size_t width) {
  const bool wide = width == sizeof(uint64_t);
  for (;;) {
    const uint64_t old =
        wide ? __atomic_load_n((uint64_t *)at, __ATOMIC_SEQ_CST) : __atomic_load_n((uint32_t *)at, __ATOMIC_SEQ_CST);
    const uint64_t result = combine(operands, old);
    if (result == old) return old;
    if (wide ? __sync_bool_compare_and_swap((uint64_t *)at, old, result)
             : __sync_bool_compare_and_swap((uint32_t *)at, (uint32_t)old, (uint32_t)result)) {
      return old;
    }
  }
}

int atomic_start(const struct request *request, uint64_t key, uint64_t offset, const struct operands *operands) {
  struct peer *peer = request->peer;
  if (output_full(peer)) return -FI_EAGAIN;
  struct operation *operation = operation_new(peer->endpoint, request, 0);
  operation->length = request->buffer.size;
  const struct frame frame = {.type = FRAME_ATOMIC,
                              .id = operation_await(operation, FRAME_DATA),
                              .length = operation->length,
                              .target = {key, offset}};
  const struct span payload = span_of(operands, sizeof *operands);
  output_queue(peer, frame, &payload, (struct lender){0});
  return 0;
}

bool atomic_serve(struct peer *peer, const struct frame *frame, const void *payload) {
  struct operands operands;
  memcpy(&operands, payload, sizeof operands);
  const size_t width = atomic_width(operands.datatype, operands.op);
  if (width == 0 || frame->length > width) return false;
  const uint64_t access =
      (frame->length > 0 ? FI_REMOTE_READ : 0) | (operands.op == FI_ATOMIC_READ ? FI_REMOTE_READ : FI_REMOTE_WRITE);
  struct span target;
  const bool allowed =
      region_locate(peer, frame, width, access, &target) && (uintptr_t)target.parts[0].iov_base % width == 0;
  const uint64_t old = allowed ? apply(&operands, target.parts[0].iov_base, width) : 0;
  const struct span result = span_of(&old, allowed ? frame->length : 0);
  output_queue(peer, rma_reply(frame, allowed), &result, (struct lender){0});
  return true;
}
