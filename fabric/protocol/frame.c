#include "protocol/frame.h"

bool frame_valid(const struct frame *frame) {
  switch (frame->type) {
    case FRAME_ACK:
    case FRAME_BYE:
    case FRAME_BYE_ACK:
    case FRAME_RTS: return frame->size == 0;
    case FRAME_CTS:
    case FRAME_READ: return frame->size == 0 && (!(frame->flags & FLAG_DIRECT) || frame->length <= LONGEST_MESSAGE);
    case FRAME_EAGER: return frame->size <= LONG_EAGER_LIMIT && frame->length == frame->size;
    case FRAME_DATA: return frame->size <= (frame->flags & FLAG_DIRECT ? DIRECT_CHUNK : CHUNK_LIMIT);
    case FRAME_WRITE: return frame->size <= CHUNK_LIMIT && frame->size <= frame->length;
    case FRAME_ATOMIC: return frame->size == sizeof(struct operands) && frame->length <= sizeof(uint64_t);
    default: return false;
  }
}
