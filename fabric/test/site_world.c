#include "test/site_world.h"

#include <stdlib.h>
#include <string.h>

#include "site/channel.h"
#include "wire/route.h"

enum { MOST_RECEIVES = 3, MOST_PACKETS = 20 };

// A packet on its way, or what the provider keeps of a work.
struct item {
  struct list node;
  struct work own, *work;
  uint64_t tag;
  char bytes[];
};

static struct list packets = {&packets, &packets}, receives = {&receives, &receives}, sends = {&sends, &sends},
                   finishing = {&finishing, &finishing};
static struct map endpoints;
static struct contact contact = {.address = {.size = 5}};
static size_t transfers;

static size_t count_items(const struct list *list) {
  size_t count = 0;
  EACH(at, list) count++;
  return count;
}

static struct item *add_item(struct list *list, struct work *work, size_t size) {
  struct item *item = allocate(sizeof *item, size);
  item->work = work ? work : &item->own;
  list_add(list, &item->node);
  return item;
}

static struct item *take_any(struct list *list) {
  if (list_empty(list)) return NULL;
  struct list *node = list->next;
  for (size_t skip = below(3) == 0 ? below(count_items(list)) : 0; skip > 0; skip--) node = node->next;
  list_remove(node);
  return CONTAINER(node, struct item, node);
}

static void clear_items(struct list *list) {
  for (struct item *item; (item = take_any(list));) free(item);
}

static enum start send_copy(struct packet *packet) {
  if (below(10) == 0 || count_items(&packets) >= MOST_PACKETS) return TRY_LATER;
  struct item *item = add_item(&packets, NULL, SITE_PACKET_SIZE);
  memcpy(item->bytes, packet->head, packet->head_size);
  packet->size =
      gather(item->bytes + packet->head_size, SITE_PACKET_SIZE - packet->head_size, packet->parts, packet->count);
  item->own = (struct work){.kind = RECEIVES_PACKET, .buffer = item->bytes, .size = packet->head_size + packet->size};
  return STARTED;
}

enum start provider_send(struct packet *packet) {
  if (send_copy(packet) != STARTED) return TRY_LATER;
  packet->reported = packet->confirmed || below(2);
  if (packet->reported)
    add_item(&finishing, NULL, 0)->own = (struct work){.kind = SENDS_PACKET, .owner = packet->owner};
  return STARTED;
}

bool provider_can_lend(size_t count) { return below(2); }

enum start provider_lend(struct work *work, const struct packet *packet) {
  struct packet copied = *packet;
  const enum start start = send_copy(&copied);
  if (start != STARTED) return start;
  work->buffer = packet->parts[packet->count - 1].iov_base;
  work->size = packet->parts[packet->count - 1].iov_len;
  add_item(&finishing, work, 0);
  return STARTED;
}

static struct item *find_receive(uint64_t tag) {
  EACH(at, &receives) {
    if (CONTAINER(at, struct item, node)->tag == tag) return CONTAINER(at, struct item, node);
  }
  return NULL;
}

enum start provider_transfer(struct work *work, fi_addr_t peer, uint64_t tag) {
  const bool receive = work->kind == RECEIVES_TRANSFER;
  tag &= UINT32_MAX;
  if (below(10) == 0 || (receive && count_items(&receives) == MOST_RECEIVES)) return TRY_LATER;
  CHECK((find_receive(tag) == NULL) == receive);  // no tag is used twice, and no transfer is unexpected
  add_item(receive ? &receives : &sends, work, 0)->tag = tag;
  return STARTED;
}

static void match_transfer(void) {
  struct item *send = take_any(&sends);
  if (!send) return;
  struct item *receive = find_receive(send->tag);
  CHECK(receive && send->work->size <= receive->work->size);
  if (send->work->size > 0) memcpy(receive->work->buffer, send->work->buffer, send->work->size);
  list_remove(&receive->node);
  list_add(&finishing, &receive->node);
  list_add(&finishing, &send->node);
  transfers++;
}

bool provider_poll(void (*finished)(struct work *work, bool failed)) {
  if (below(4) == 0) match_transfer();
  struct item *item = take_any(below(2) ? &packets : &finishing);
  if (!item) return false;
  const struct work *work = item->work;
  if (work->size > 0) (void)*(volatile char *)work->buffer;  // the sanitizer sees if it was given back too early
  finished(item->work, false);
  free(item);
  return true;
}

void provider_close(void) {
  CHECK(list_empty(&sends));  // both sides have stopped
  clear_items(&receives);
  clear_items(&sends);
  clear_items(&finishing);
}

const struct site_address *provider_address(void) { return &contact.address; }
const char *provider_error(void) { return "no error"; }
bool provider_add_peer(const struct site_address *address, fi_addr_t *peer) {
  return address->size == contact.address.size;
}

void route_reset(struct peer *peer) {}
void route_site_failed(struct peer *peer, const char *failure) { failed(failure, __FILE__, __LINE__); }

void site_world_connect(struct rank *caller) {
  if (!contact.token) {
    for (int i = 0; i < 2; i++) map_add(&endpoints, &caller->world->ranks[i].endpoint);
    contact.token = channels_begin(&endpoints);
  }
  channel_open(caller->peer, &contact);
}

bool site_world_step(void) {
  channels_progress(false);
  return channels_lost();
}

static void keep(void *endpoint) {}

void site_world_cut(void) {
  channels_end();
  map_clear(&endpoints, keep);
  contact.token = 0;
}

bool site_world_busy(void) { return count_items(&packets) + count_items(&sends) + count_items(&finishing) > 0; }

size_t site_world_transfers(void) { return transfers; }
