// The protocol's rules, one at a time.
#include <rdma/fi_domain.h>
#include <stdlib.h>
#include <string.h>

#include "protocol/atomic.h"
#include "protocol/match.h"
#include "protocol/send.h"
#include "test/site_world.h"

// The Makefile gives these tests direct chunks of 100 KB.
enum { TWO_CHUNKS = 200 * KILOBYTE, LONG = CHUNK_LIMIT + 5, FAULTS = 20 };

static struct world *world;
static struct rank *sender, *receiver;
static char *source;
static char sink[REGION_SIZE];

static void fresh(size_t faults) {
  if (world) world_free(world);
  world = world_new(faults);
  sender = &world->ranks[0];
  receiver = &world->ranks[1];
  memset(sink, 0, sizeof sink);
}

static int send_with(uint64_t flags, uint64_t tag, size_t size) {
  const int result = send_message(
      &(struct request){.peer = sender->peer, .buffer = span_of(source, size), .flags = FI_SEND | flags, .tag = tag});
  world_settle(world);
  return result;
}

static int post(uint64_t flags, uint64_t tag, size_t size) {
  const struct request request = {
      .buffer = span_of(sink, size), .context = sink, .flags = FI_RECV | FI_COMPLETION | flags, .tag = tag};
  return match_receive(&receiver->endpoint, &request);
}

static struct operation done;

// outcome returns the error of a rank's next completion, which it leaves in `done`.
static int outcome(struct rank *rank) {
  world_settle(world);
  CHECK(rank_take(rank, &done));
  return done.error;
}

static void truncation(void) {
  for (size_t size = 100; size <= LONG; size += LONG - 100) {
    fresh(FAULTS);
    CHECK(send_with(FI_TAGGED | FI_COMPLETION, 1, size) == 0 && post(FI_TAGGED, 1, size - 3) == 0);
    CHECK(outcome(receiver) == FI_ETRUNC && done.length == size - 3 && done.overflow == 3);
    CHECK(has_pattern(sink, 1, size - 3) && sink[size - 3] == 0 && outcome(sender) == 0);
  }
}

static void probes(void) {
  fresh(FAULTS);
  CHECK(send_with(FI_TAGGED, 1, LONG) == 0 && send_with(FI_TAGGED, 1, 9) == 0);
  CHECK(post(FI_TAGGED | FI_PEEK, 2, 0) == 0 && outcome(receiver) == FI_ENOMSG);
  CHECK(post(FI_TAGGED | FI_CLAIM, 1, LONG) == -FI_ENOMSG);
  CHECK(post(FI_TAGGED | FI_PEEK, 1, 0) == 0 && outcome(receiver) == 0 && done.length == LONG);
  CHECK(post(FI_TAGGED | FI_PEEK | FI_CLAIM, 1, 0) == 0 && outcome(receiver) == 0 && done.length == LONG);
  CHECK(post(FI_TAGGED | FI_PEEK | FI_DISCARD, 1, 0) == 0 && outcome(receiver) == 0 && done.length == 9);
  CHECK(post(FI_TAGGED | FI_PEEK, 1, 0) == 0 && outcome(receiver) == FI_ENOMSG);
  CHECK(post(FI_TAGGED | FI_CLAIM, 0, LONG) == 0 && outcome(receiver) == 0 && has_pattern(sink, 1, LONG));
}

static void cancelling(void) {
  fresh(FAULTS);
  CHECK(post(FI_TAGGED, 1, LONG) == 0);
  match_cancel(&receiver->endpoint, sink);
  CHECK(outcome(receiver) == FI_ECANCELED);
  CHECK(send_with(FI_TAGGED, 1, LONG) == 0 && post(FI_TAGGED, 1, LONG) == 0);
  match_cancel(&receiver->endpoint, sink);  // too late
  CHECK(outcome(receiver) == 0 && has_pattern(sink, 1, LONG));
}

// The buffer is given back with the part that completes last, not with the one that fills it.
static void buffer_for_many(void) {
  fresh(FAULTS);
  CHECK(send_with(FI_MSG, 0, LONG) == 0 && send_with(FI_MSG, 0, 100) == 0 && send_with(FI_MSG, 0, 7) == 0);
  CHECK(post(FI_MSG | FI_MULTI_RECV, 0, LONG + EAGER_LIMIT + 50) == 0);
  CHECK(outcome(receiver) == 0 && done.length == 100 && !(done.request.flags & FI_MULTI_RECV));
  CHECK(done.request.buffer.parts[0].iov_base == sink + LONG + 3 && has_pattern(sink + LONG + 3, 1, 100));
  CHECK(outcome(receiver) == 0 && done.request.flags & FI_MULTI_RECV && has_pattern(sink, 1, LONG));
  CHECK(post(FI_MSG | FI_MULTI_RECV, 0, LONG) == 0 && outcome(receiver) == 0 && done.length == 7);
  match_cancel(&receiver->endpoint, sink);
  CHECK(outcome(receiver) == FI_ECANCELED);
}

static void flow_control(void) {
  fresh(FAULTS);
  size_t sent = 0;
  while (send_with(FI_TAGGED | FI_INJECT, 1, KILOBYTE) == 0) CHECK(++sent * KILOBYTE < CREDIT_WINDOW + BUFFER_LIMIT);
  CHECK(sent * KILOBYTE > CREDIT_WINDOW);
  // The flood holds up neither another tag nor the other lane.
  CHECK(send_with(FI_TAGGED, 2, KILOBYTE) == 0 && post(FI_TAGGED, 2, KILOBYTE) == 0 && outcome(receiver) == 0);
  CHECK(send_with(FI_MSG | FI_INJECT, 0, 8) == 0 && post(FI_MSG, 0, 8) == 0 && outcome(receiver) == 0);
  for (; sent > 0; sent--) {  // none takes a round trip of its own
    CHECK(post(FI_TAGGED, 1, KILOBYTE) == 0 && rank_take(receiver, &done) && has_pattern(sink, 1, KILOBYTE));
    memset(sink, 0, KILOBYTE);
  }
  world_settle(world);
  CHECK(sender->endpoint.buffered == 0 && send_with(FI_TAGGED | FI_INJECT, 1, KILOBYTE) == 0);
}

static void start_access(uint64_t kind, uint64_t key, uint64_t offset, size_t size) {
  const struct request request = {.peer = sender->peer,
                                  .buffer = span_of(kind == FI_READ ? sink : source, size),
                                  .flags = FI_RMA | FI_COMPLETION | kind};
  CHECK(rma_start(&request, key, offset) == 0);
}

static void refused_accesses(void) {
  static const uint64_t targets[][2] = {
      {REGION_KEY + 1, 0}, {REGION_KEY, REGION_SIZE - LONG + 1}, {REGION_KEY, (uint64_t)-CHUNK_LIMIT}};
  fresh(FAULTS);
  for (size_t i = 0; i < 2 * COUNT(targets); i++) {
    start_access(i % 2 ? FI_READ : FI_WRITE, targets[i / 2][0], targets[i / 2][1], LONG);
    CHECK(outcome(sender) == FI_EACCES);
  }
  receiver->region.access = FI_REMOTE_READ;
  start_access(FI_WRITE, REGION_KEY, 0, 8);
  CHECK(outcome(sender) == FI_EACCES && memcmp(receiver->memory, sink, REGION_SIZE) == 0);
}

static void region_closed_meanwhile(void) {
  size_t refused = 0;
  for (int steps = 0; steps < 120; steps++) {
    fresh(0);
    char *memory = pattern(2, REGION_SIZE);
    receiver->region.start = (uintptr_t)memory;
    start_access(steps % 2 ? FI_READ : FI_WRITE, REGION_KEY, 0, REGION_SIZE);
    for (int i = 0; i < steps; i++) world_step(world);
    region_remove(&receiver->regions, &receiver->region);
    const bool written = has_pattern(memory, 1, REGION_SIZE);
    free(memory);
    refused += outcome(sender) == FI_EACCES;
    CHECK(done.error == FI_EACCES || written || has_pattern(sink, 2, REGION_SIZE));
  }
  CHECK(refused > 0 && refused < 120);
}

static void atomics(void) {
  static const struct {
    uint64_t before;
    struct operands operands;
    uint64_t after;
  } cases[] = {
      {0x5ffffffff, {1, 0, FI_SUM, FI_UINT32}, 0x500000000},
      {0xffffffff, {1, 0, FI_SUM, FI_INT64}, 0x100000000},
      {0xffffffff, {1, 0, FI_MAX, FI_INT32}, 1},
      {0xffffffff, {1, 0, FI_MIN, FI_UINT32}, 1},
      {3, {UINT64_MAX, 0, FI_MIN, FI_INT64}, UINT64_MAX},
      {6, {3, 0, FI_BXOR, FI_UINT64}, 5},
      {6, {9, 6, FI_CSWAP, FI_UINT64}, 9},
      {6, {9, 5, FI_CSWAP, FI_UINT64}, 6},
      {6, {9, 0, FI_ATOMIC_READ, FI_UINT64}, 6},
      {6, {9, 0, FI_ATOMIC_WRITE, FI_UINT64}, 9},
  };
  fresh(FAULTS);
  for (size_t i = 0; i < COUNT(cases); i++) {
    const size_t width = atomic_width(cases[i].operands.datatype, cases[i].operands.op);
    const struct request request = {
        .peer = sender->peer, .buffer = span_of(sink, width), .flags = FI_ATOMIC | FI_READ | FI_COMPLETION};
    memcpy(receiver->memory, &cases[i].before, sizeof(uint64_t));
    CHECK(atomic_start(&request, REGION_KEY, 1, &cases[i].operands) == 0 && outcome(sender) == FI_EACCES);
    CHECK(atomic_start(&request, REGION_KEY, 0, &cases[i].operands) == 0 && outcome(sender) == 0);
    CHECK(memcmp(sink, &cases[i].before, width) == 0 &&
          memcmp(receiver->memory, &cases[i].after, sizeof(uint64_t)) == 0);
  }
}

// An invalid frame costs the wire, and nothing else. The sender has a send (1) and a read (2) open.
static void invalid_frames(void) {
  static const struct frame frames[] = {
      {.type = 0},
      {.type = FRAME_BYE_ACK},
      {.type = FRAME_ACK, .size = 1},
      {.type = FRAME_ACK, .ack = 2},
      {.type = FRAME_ACK, .freed = {1}},
      {.type = FRAME_EAGER, .number = 2},
      {.type = FRAME_EAGER, .number = 1, .length = 1},
      {.type = FRAME_EAGER, .number = 1, .size = LONG_EAGER_LIMIT + 1, .length = LONG_EAGER_LIMIT + 1},
      {.type = FRAME_READ, .number = 1, .flags = FLAG_DIRECT, .length = LONGEST_MESSAGE + 1},
      {.type = FRAME_DATA, .number = 1, .id = 2, .flags = FLAG_DIRECT | FLAG_LAST | FLAG_REFUSED},
      {.type = FRAME_CTS, .number = 1, .send = 1, .length = LONG + 1},
      {.type = FRAME_CTS, .number = 1, .send = 2},
      {.type = FRAME_DATA, .number = 1, .id = 1},
      {.type = FRAME_DATA, .number = 1, .id = 2, .size = 9},
      {.type = FRAME_DATA, .number = 1, .id = 2, .flags = FLAG_LAST},
      {.type = FRAME_WRITE, .number = 1, .size = 2, .length = 1},
      {.type = FRAME_ATOMIC, .number = 1},
  };
  for (size_t i = 0; i < COUNT(frames); i++) {
    fresh(0);
    CHECK(send_with(FI_TAGGED, 1, LONG) == 0);
    start_access(FI_READ, REGION_KEY, 0, 8);
    rank_feed(sender, &frames[i], sizeof frames[i]);
    CHECK(sender->peer->broken && outcome(sender) == 0);
    CHECK(post(FI_TAGGED, 1, LONG) == 0 && outcome(receiver) == 0 && has_pattern(sink, 1, LONG));
  }
}

static void messages_without_credit(void) {
  fresh(0);
  for (struct frame frame = {.type = FRAME_EAGER}; frame.number++ <= CREDIT_WINDOW / CREDIT_OVERHEAD;) {
    CHECK(!receiver->peer->broken);
    rank_feed(receiver, &frame, sizeof frame);
  }
  CHECK(receiver->peer->broken);
}

// A closing endpoint stays until its peer has fetched what was offered, and knows what has arrived.
static void closing(void) {
  for (int round = 0; round < 100; round++) {
    fresh(FAULTS);
    struct rank *leaving = &world->ranks[round % 2];
    CHECK(send_with(FI_TAGGED | FI_COMPLETION, 1, EAGER_LIMIT + 1) == 0);
    endpoint_begin_closing(&leaving->endpoint);
    if (leaving == sender) {
      world_settle(world);
      CHECK(!sender->peer->gone && post(FI_TAGGED, 1, LONG) == 0);
    }
    for (int steps = 0; !leaving->peer->gone; world_step(world)) CHECK(steps++ < 100 * 1000);
    CHECK(rank_take(leaving == sender ? receiver : sender, &done) && done.error == 0);
    CHECK(sender->peer->gone && receiver->peer->gone);
  }
}

// fresh_direct joins direct peers by channels, which do not break.
static void fresh_direct(void) {
  fresh(0);
  world->has_site = sender->peer->direct = receiver->peer->direct = true;
  while (!world->on_site) {
    peer_break(sender->peer);
    CHECK(send_with(FI_TAGGED, 9, 1) == 0);
  }
}

static void start_read(uint64_t key) {
  const struct request read = {
      .peer = sender->peer, .buffer = span_of(sink, REGION_SIZE), .flags = FI_READ | FI_COMPLETION};
  CHECK(rma_start(&read, key, 0) == 0);
}

static void direct_replies(void) {
  fresh_direct();
  size_t transfers = site_world_transfers();
  CHECK(send_with(FI_TAGGED | FI_COMPLETION, 1, LONG_EAGER_LIMIT) == 0 && outcome(sender) == 0);  // with no receive
  CHECK(send_with(FI_TAGGED | FI_COMPLETION, 2, LONG) == 0 && post(FI_TAGGED, 2, TWO_CHUNKS) == 0);
  CHECK(outcome(receiver) == FI_ETRUNC && outcome(sender) == 0 && site_world_transfers() == transfers + 2);
  CHECK(has_pattern(sink, 1, TWO_CHUNKS) && sink[TWO_CHUNKS] == 0);
  start_read(REGION_KEY + 1);
  CHECK(outcome(sender) == FI_EACCES && world->on_site);
  memcpy(receiver->memory, source, REGION_SIZE);
  start_read(REGION_KEY);
  CHECK(outcome(sender) == 0 && has_pattern(sink, 1, REGION_SIZE));
}

// No transfer touches memory that the program has taken back, by closing its region or its endpoint.
static void direct_replies_withdrawn(void) {
  fresh_direct();
  char *memory = pattern(1, REGION_SIZE);
  struct region region = {.key = 1, .start = (uintptr_t)memory, .size = REGION_SIZE, .access = FI_REMOTE_READ};
  CHECK(region_add(&receiver->regions, &region));
  start_read(1);
  while (receiver->peer->wire->lent == 0) world_step(world);
  region_remove(&receiver->regions, &region);
  free(memory);
  CHECK(outcome(sender) == FI_EACCES);

  fresh_direct();
  memory = pattern(0, LONG);
  CHECK(send_with(FI_TAGGED | FI_COMPLETION, 1, LONG) == 0);
  match_receive(&receiver->endpoint,
                &(struct request){.buffer = span_of(memory, LONG), .flags = FI_RECV | FI_TAGGED, .tag = 1});
  while (sender->peer->wire->lent == 0) world_step(world);
  endpoint_begin_closing(&receiver->endpoint);
  free(memory);
  for (int steps = 0; !receiver->peer->gone; world_step(world)) CHECK(steps++ < 100 * 1000);
  CHECK(rank_take(sender, &done) && done.error == 0);
}

int main(void) {
  source = pattern(1, REGION_SIZE);
  RUN(truncation);
  RUN(probes);
  RUN(cancelling);
  RUN(buffer_for_many);
  RUN(flow_control);
  RUN(refused_accesses);
  RUN(region_closed_meanwhile);
  RUN(atomics);
  RUN(invalid_frames);
  RUN(messages_without_credit);
  RUN(closing);
  RUN(direct_replies);
  RUN(direct_replies_withdrawn);
  world_free(world);
  return 0;
}
