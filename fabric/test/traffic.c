// traffic FIRST LAST: for each of these seeds, random traffic over a faulty wire. Every message arrives
// once, whole and in order, and every remote access takes effect once. With an odd seed the peers are
// direct ones, and mostly joined by channels.
#include <rdma/fi_domain.h>
#include <stdlib.h>
#include <string.h>

#include "protocol/atomic.h"
#include "protocol/match.h"
#include "protocol/send.h"
#include "test/site_world.h"

enum { MESSAGES = 200, ACCESSES = 30, TAGS = 3, MOST_STEPS = 5 * 1000 * 1000 };

// A buffer is freed when its operation completes, so the sanitizer sees any later use.
struct buffer {
  char *bytes;
  size_t size;
  uint64_t number;
};

struct program {
  struct rank *rank;
  size_t sent[TAGS], posted[TAGS];  // tag 0 stands for untagged
  size_t accesses, open;
  bool accessing;
  size_t receives_from;  // until this step messages pile up
};

static size_t sizes[TAGS][MESSAGES];

static size_t random_size(bool direct) {
  static const size_t direct_edges[] = {LONG_EAGER_LIMIT, DIRECT_CHUNK, (size_t)5 * DIRECT_CHUNK};
  if (direct && below(10) == 0) return direct_edges[below(COUNT(direct_edges))] + below(3) - 1;
  static const size_t edges[] = {1, EAGER_LIMIT, EAGER_LIMIT, CHUNK_LIMIT, (size_t)2 * CHUNK_LIMIT};
  if (below(30) == 0) return edges[below(COUNT(edges))] + below(3) - 1;
  return below(below(2) ? 100 : EAGER_LIMIT + 2000);
}

static struct request request_for(const struct program *program, uint64_t flags, uint64_t number, size_t size) {
  struct buffer *buffer = allocate(sizeof *buffer, 0);
  *buffer = (struct buffer){pattern(flags & (FI_RECV | FI_READ) ? ~number : number, size), size, number};
  const size_t cut = below(size + 1);
  const struct iovec parts[] = {{buffer->bytes, cut}, {NULL, 0}, {buffer->bytes + cut, size - cut}};
  struct request request = {.peer = program->rank->peer, .context = buffer, .flags = flags | FI_COMPLETION};
  CHECK(span_from(&request.buffer, parts, COUNT(parts)));
  if (request.peer->direct && below(4) > 0) request.buffer = span_of(buffer->bytes, size);
  return request;
}

static void free_buffer(struct buffer *buffer) {
  free(buffer->bytes);
  free(buffer);
}

static bool started(struct program *program, const struct request *request, int result) {
  CHECK(result == 0 || result == -FI_EAGAIN);
  if (result != 0) free_buffer(request->context);
  program->open += result == 0;
  return result == 0;
}

static void next_message(struct program *program, uint64_t direction) {
  const size_t tag = below(TAGS);
  size_t *count = &(direction == FI_SEND ? program->sent : program->posted)[tag];
  if (*count == MESSAGES) return;
  const uint64_t number = *count * TAGS + tag;
  struct request request = request_for(program, direction | (tag ? FI_TAGGED : FI_MSG), number, sizes[tag][*count]);
  request.tag = tag;
  if (direction == FI_SEND) {
    request.cq_data = number;
    request.flags |= FI_REMOTE_CQ_DATA;
    *count += started(program, &request, send_message(&request));
  } else {
    if (below(2)) request.peer = NULL;
    *count += started(program, &request, match_receive(&program->rank->endpoint, &request));
  }
}

// next_access writes, reads that back, and increments the first word of the region, in turn.
static void next_access(struct program *program) {
  if (program->accessing || program->accesses == ACCESSES) return;
  const size_t round = program->accesses / 3;
  if (program->accesses % 3 == 2) {
    const struct request request = request_for(program, FI_ATOMIC | FI_READ, round, sizeof(uint64_t));
    const struct operands add = {.value = 1, .op = FI_SUM, .datatype = FI_UINT64};
    program->accessing = started(program, &request, atomic_start(&request, REGION_KEY, 0, &add));
  } else {
    const size_t size = round == 1 ? 2 * CHUNK_LIMIT + 1 : sizes[0][round];
    const struct request request =
        request_for(program, FI_RMA | (program->accesses % 3 ? FI_READ : FI_WRITE), round, size);
    program->accessing = started(program, &request, rma_start(&request, REGION_KEY, REGION_SIZE - size));
  }
  program->accesses += program->accessing;
}

static void take_completions(struct program *program) {
  for (struct operation done; rank_take(program->rank, &done); program->open--) {
    struct buffer *buffer = done.request.context;
    const uint64_t flags = done.request.flags;
    CHECK(done.error == 0);
    if (flags & FI_ATOMIC) {
      CHECK(memcmp(buffer->bytes, &buffer->number, buffer->size) == 0);
    } else {
      CHECK(has_pattern(buffer->bytes, buffer->number, buffer->size));
    }
    if (flags & FI_RECV) CHECK(done.length == buffer->size && done.request.cq_data == buffer->number);
    if (flags & (FI_RMA | FI_ATOMIC)) program->accessing = false;
    free_buffer(buffer);
  }
}

static bool finished(const struct program *program) {
  for (int tag = 0; tag < TAGS; tag++) {
    if (program->sent[tag] < MESSAGES || program->posted[tag] < MESSAGES) return false;
  }
  return program->accesses == ACCESSES && program->open == 0;
}

static void traffic(bool direct) {
  struct world *world = world_new(10 + below(20));
  const size_t transfers = site_world_transfers();
  world->has_site = world->ranks[0].peer->direct = world->ranks[1].peer->direct = direct;
  struct program programs[2];
  for (int i = 0; i < 2; i++)
    programs[i] = (struct program){.rank = &world->ranks[i], .receives_from = below(2) * below(8000)};
  for (int i = 0; i < TAGS * MESSAGES; i++) sizes[i % TAGS][i / TAGS] = random_size(direct);
  for (size_t step = 0; !finished(&programs[0]) || !finished(&programs[1]); step++) {
    CHECK(step < MOST_STEPS);
    struct program *program = &programs[below(2)];
    if (below(3) == 0) next_message(program, FI_SEND);
    if (below(3) == 0 && step >= program->receives_from) next_message(program, FI_RECV);
    if (below(20) == 0) next_access(program);
    take_completions(program);
    world_step(world);
    CHECK(program->rank->endpoint.buffered <= BUFFER_LIMIT);
  }
  world_settle(world);
  for (int i = 0; i < 2; i++) {
    const struct rank *rank = &world->ranks[i];
    CHECK(peer_settled(rank->peer) && list_empty(&rank->completed) && rank->memory[0] == ACCESSES / 3);
    CHECK(list_empty(&rank->endpoint.unexpected[LANE_TAGGED]) && list_empty(&rank->endpoint.unexpected[LANE_UNTAGGED]));
    CHECK(rank->endpoint.statistics.resent > 0);
  }
  CHECK(world->breaks > 0 && (direct ? site_world_transfers() > transfers : world->lost > 0 && world->repeated > 0));
  world_free(world);
}

int main(int argc, char **argv) {
  CHECK(argc == 3);
  for (uint64_t seed = strtoull(argv[1], NULL, 10); seed <= strtoull(argv[2], NULL, 10); seed++) {
    begin("traffic", seed);
    traffic(seed % 2);
  }
  return 0;
}
