// A target for libFuzzer: any bytes, for an endpoint that has operations of every kind open.
#include <string.h>

#include "protocol/match.h"
#include "protocol/send.h"
#include "test/world.h"

enum { SMALL = 40 };

static void open_operations(struct rank *rank) {
  static char offered[EAGER_LIMIT + 1];
  static char tagged[SMALL];
  static char many[SMALL];
  static char fetched[SMALL];
  static _Alignas(uint64_t) char region[SMALL];
  rank->region.start = (uintptr_t)region;
  rank->region.size = sizeof region;
  rank->endpoint.multi_minimum = 8;
  match_receive(&rank->endpoint, &(struct request){.buffer = span_of(tagged, SMALL), .flags = FI_RECV | FI_TAGGED});
  match_receive(&rank->endpoint, &(struct request){.buffer = span_of(many, SMALL), .flags = FI_RECV | FI_MULTI_RECV});
  send_message(&(struct request){.peer = rank->peer, .buffer = span_of(offered, sizeof offered), .flags = FI_SEND});
  rma_start(&(struct request){.peer = rank->peer, .buffer = span_of(fetched, SMALL), .flags = FI_READ}, 0, 0);
}

// Random bytes seldom make a header. So a record of a few bytes stands for a frame with small values, or
// nearly 2^64 of them.
struct record {
  uint8_t type, flags, size, ack;
  int8_t id, length, first, second;
  uint8_t op, datatype;
};

static void feed_record(struct rank *rank, const struct record *record) {
  const struct frame frame = {
      .type = record->type % 16,
      .flags = record->flags,
      .size = record->size,
      .number = rank->peer->received + (record->type < 240),
      .ack = record->ack / 64,
      .id = (uint64_t)record->id,
      .length = (uint64_t)record->length,
      .target = {(uint64_t)record->first, (uint64_t)record->second},
  };
  const struct operands payload[UINT8_MAX / sizeof(struct operands) + 1] = {{1, 0, record->op, record->datatype}};
  rank_feed(rank, &frame, sizeof frame);
  rank_feed(rank, payload, frame.size);
  static char later[SMALL];
  if (record->ack % 2)
    match_receive(
        &rank->endpoint,
        &(struct request){.buffer = span_of(later, SMALL), .flags = FI_RECV | FI_TAGGED, .ignore = UINT64_MAX});
  output_flush(rank->peer);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size) {
  begin("fuzz", 1);
  struct world *world = world_new(0);
  struct rank *rank = &world->ranks[0];
  open_operations(rank);
  struct record record;
  for (; size >= sizeof record && bytes[0] != 0 && !rank->peer->broken; bytes += sizeof record, size -= sizeof record) {
    feed_record(rank, memcpy(&record, bytes, sizeof record));
  }
  if (size > 1) rank_feed(rank, bytes + 1, smaller(size - 1, CHUNK_LIMIT));  // the rest as it is
  world_free(world);
  return 0;
}
