#include "site/provider.h"

#include <ctype.h>
#include <rdma/fi_cm.h>
#include <rdma/fi_domain.h>
#include <rdma/fi_endpoint.h>
#include <rdma/fi_tagged.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "base/span.h"
#include "site/choice.h"
#include "site/leftovers.h"

enum {
  RECEIVES = 16,
  SENDS = 32,
  POOL_SIZE = (RECEIVES + SENDS) * SITE_PACKET_SIZE,
  INJECT_ROOM = 256,
  BATCH = 16,
  SMALLEST_PAGE = 4 * KILOBYTE,
};

static struct provider {
  const struct site_library *library;
  struct fi_info *info;
  struct fid_fabric *fabric;
  struct fid_domain *domain;
  struct fid_av *vector;
  struct fid_cq *queue;
  struct fid_ep *endpoint;
  bool open;
  struct site_address address;
  uint64_t tag_mask, last_key;

  char *pool;
  struct fid_mr *pool_region;
  struct work packets[RECEIVES + SENDS];
  struct list unposted, free;  // of the packets for receives, and for sends
  struct list transfers;
} provider;

static char error_text[512];

// succeeds notes why a call has failed.
static bool succeeds(const char *call, ssize_t result) {
  if (result >= 0) return true;
  const char *name = provider.info->fabric_attr->prov_name;
  const bool pinning = result == -FI_ENOMEM && provider.info->domain_attr->mr_mode & FI_MR_LOCAL;
  (void)snprintf(error_text, sizeof error_text, "%s of the provider %s fails: %s%s", call, name,
                 provider.library->strerror((int)-result), pinning ? "; ulimit -l may be too low" : "");
  return false;
}

static enum start start_of(const char *call, ssize_t result) {
  if (result == -FI_EAGAIN) return TRY_LATER;
  return succeeds(call, result) ? STARTED : REFUSED;
}

static bool needs_mode(int mode) { return provider.info->domain_attr->mr_mode & mode; }

static void close_region(struct fid_mr **region) {
  if (*region) fi_close(&(*region)->fid);
  *region = NULL;
}

// register_memory leaves the region NULL if the provider needs none.
static bool register_memory(void *start, size_t size, uint64_t access, struct fid_mr **region) {
  if (!needs_mode(FI_MR_LOCAL) || size == 0) return true;
  if (!succeeds("fi_mr_reg",
                fi_mr_reg(provider.domain, start, size, access, 0, ++provider.last_key, 0, region, NULL))) {
    *region = NULL;
    return false;
  }
  return !needs_mode(FI_MR_ENDPOINT) || (succeeds("fi_mr_bind", fi_mr_bind(*region, &provider.endpoint->fid, 0)) &&
                                         succeeds("fi_mr_enable", fi_mr_enable(*region)));
}

static void *descriptor_of(struct fid_mr *region) { return region ? fi_mr_desc(region) : NULL; }

static bool post_receives(void) {
  EACH(at, &provider.unposted) {
    struct work *work = CONTAINER(at, struct work, node);
    const enum start start = start_of("fi_recv", fi_recv(provider.endpoint, work->buffer, SITE_PACKET_SIZE,
                                                         descriptor_of(provider.pool_region), FI_ADDR_UNSPEC, work));
    if (start != STARTED) return start == TRY_LATER;
    list_remove(at);
  }
  return true;
}

static bool make_pool(void) {
  char *pool = mmap(NULL, POOL_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  provider.pool = allocated(pool == MAP_FAILED ? NULL : pool);
  madvise(pool, POOL_SIZE, MADV_DONTFORK);
  for (size_t i = 0; i < COUNT(provider.packets); i++) {
    struct work *work = &provider.packets[i];
    *work = (struct work){.kind = i < RECEIVES ? RECEIVES_PACKET : SENDS_PACKET, .buffer = pool + i * SITE_PACKET_SIZE};
    list_add(i < RECEIVES ? &provider.unposted : &provider.free, &work->node);
  }
  return register_memory(pool, POOL_SIZE, FI_SEND | FI_RECV, &provider.pool_region) && post_receives();
}

static bool make_endpoint(void) {
  struct fi_av_attr vector = {.type = FI_AV_UNSPEC};
  struct fi_cq_attr queue = {.format = FI_CQ_FORMAT_MSG};
  const uint64_t tags = provider.info->ep_attr->mem_tag_format;
  provider.tag_mask = tags ? UINT64_MAX >> __builtin_clzll(tags) : UINT32_MAX;
  provider.address.size = sizeof provider.address.bytes;
  return succeeds("the tag format", provider.tag_mask < UINT32_MAX ? -FI_ETOOSMALL : 0) &&
         succeeds("fi_fabric", provider.library->fabric(provider.info->fabric_attr, &provider.fabric, NULL)) &&
         succeeds("fi_domain", fi_domain(provider.fabric, provider.info, &provider.domain, NULL)) &&
         succeeds("fi_av_open", fi_av_open(provider.domain, &vector, &provider.vector, NULL)) &&
         succeeds("fi_cq_open", fi_cq_open(provider.domain, &queue, &provider.queue, NULL)) &&
         succeeds("fi_endpoint", fi_endpoint(provider.domain, provider.info, &provider.endpoint, NULL)) &&
         succeeds("fi_ep_bind", fi_ep_bind(provider.endpoint, &provider.vector->fid, 0)) &&
         succeeds("fi_ep_bind", fi_ep_bind(provider.endpoint, &provider.queue->fid, FI_TRANSMIT | FI_RECV)) &&
         succeeds("fi_enable", fi_enable(provider.endpoint)) &&
         succeeds("fi_getname", fi_getname(&provider.endpoint->fid, provider.address.bytes, &provider.address.size));
}

const char *provider_open(void) {
  const char *problem = NULL;
  provider = (struct provider){0};
  list_init(&provider.unposted);
  list_init(&provider.free);
  list_init(&provider.transfers);
  leftovers_begin_opening();
  library_begin_opening();
  provider.library = library_load(&problem);
  if (provider.library) provider.info = choose_provider(provider.library, &problem);
  if (provider.library && provider.info) {
    provider.open = make_endpoint() && make_pool();
    problem = provider.open ? NULL : error_text;
  }
  library_end_opening();
  leftovers_end_opening();
  if (problem) provider_close();
  return problem;
}

bool provider_is_open(void) { return provider.open; }

static void close_regions(void) {
  EACH(at, &provider.transfers) close_region(&CONTAINER(at, struct work, node)->region);
  close_region(&provider.pool_region);
}

void provider_close(void) {
  if (!provider.library) return;
  if (provider.info && needs_mode(FI_MR_ENDPOINT)) close_regions();  // else the endpoint would be busy
  if (provider.endpoint) fi_close(&provider.endpoint->fid);
  close_regions();
  EACH(at, &provider.transfers) list_remove(at);
  void *const rest[] = {provider.queue, provider.vector, provider.domain, provider.fabric};  // each begins with its fid
  for (size_t i = 0; i < COUNT(rest); i++) {
    if (rest[i]) fi_close(rest[i]);
  }
  if (provider.info) provider.library->freeinfo(provider.info);
  if (leftovers_remain()) leftovers_close(!library_unload());
  if (provider.pool) munmap(provider.pool, POOL_SIZE);
  provider = (struct provider){0};
}

void provider_forked(void) {
  leftovers_forked();
  provider = (struct provider){0};
}

const struct site_address *provider_address(void) { return &provider.address; }
const char *provider_error(void) { return error_text; }

const char *provider_describe(void) {
  static char text[512];
  const uint32_t version = provider.library->version();
  (void)snprintf(text, sizeof text, "%s on %s, libfabric %u.%u in %s", provider.info->fabric_attr->prov_name,
                 provider.info->domain_attr->name, FI_MAJOR(version), FI_MINOR(version), provider.library->path);
  return text;
}

bool provider_add_peer(const struct site_address *address, fi_addr_t *peer) {
  const int count = fi_av_insert(provider.vector, address->bytes, 1, peer, 0, NULL);
  return succeeds("fi_av_insert", count == 0 ? -FI_EADDRNOTAVAIL : count);
}

static size_t fill_packet(char *to, size_t room, struct packet *packet) {
  memcpy(to, packet->head, packet->head_size);
  packet->size = gather(to + packet->head_size, room - packet->head_size, packet->parts, packet->count);
  return packet->head_size + packet->size;
}

enum start provider_send(struct packet *packet) {
  size_t size = packet->head_size;
  for (size_t i = 0; i < packet->count; i++) size += packet->parts[i].iov_len;
  packet->reported = packet->confirmed || size > smaller(INJECT_ROOM, provider.info->tx_attr->inject_size);
  if (!packet->reported) {
    char bytes[INJECT_ROOM];
    return start_of("fi_inject", fi_inject(provider.endpoint, bytes, fill_packet(bytes, size, packet), packet->to));
  }
  if (list_empty(&provider.free)) return TRY_LATER;
  struct work *work = CONTAINER(provider.free.previous, struct work, node);  // the last used is in the cache
  work->owner = packet->owner;
  work->parts[0] = (struct iovec){work->buffer, fill_packet(work->buffer, SITE_PACKET_SIZE, packet)};
  void *descriptor = descriptor_of(provider.pool_region);
  const struct fi_msg message = {
      .msg_iov = work->parts, .desc = &descriptor, .iov_count = 1, .addr = packet->to, .context = work};
  const uint64_t flags = FI_COMPLETION | (packet->confirmed ? FI_TRANSMIT_COMPLETE : 0);
  const enum start start = start_of("fi_sendmsg", fi_sendmsg(provider.endpoint, &message, flags));
  if (start == STARTED) list_remove(&work->node);
  return start;
}

// With as many parts as it allows, rxm would copy them into a buffer that is too short.
bool provider_can_lend(size_t count) {
  return !needs_mode(FI_MR_LOCAL) && count <= LENT_PARTS && count + 1 < provider.info->tx_attr->iov_limit;
}

enum start provider_lend(struct work *work, const struct packet *packet) {
  struct iovec *parts = work->parts;
  void *descriptors[1 + LENT_PARTS] = {0};
  parts[0] = (struct iovec){(void *)packet->head, packet->head_size};
  memcpy(parts + 1, packet->parts, packet->count * sizeof *parts);
  const enum start start =
      start_of("fi_sendv", fi_sendv(provider.endpoint, parts, descriptors, 1 + packet->count, packet->to, work));
  if (start == STARTED) list_add(&provider.transfers, &work->node);
  return start;
}

// mark_written writes to each page, since a device leaves no mark for the tracking of written pages. The marks last
// as long as the transfer: pages are scanned only while the provider is closed.
static void mark_written(volatile char *start, size_t size) {
  for (size_t at = 0; at < size; at += SMALLEST_PAGE - (uintptr_t)(start + at) % SMALLEST_PAGE) start[at] = start[at];
}

enum start provider_transfer(struct work *work, fi_addr_t peer, uint64_t tag) {
  const bool receives = work->kind == RECEIVES_TRANSFER;
  tag &= provider.tag_mask;
  enum start start = REFUSED;
  if (receives) mark_written(work->buffer, work->size);
  if (register_memory(work->buffer, work->size, receives ? FI_RECV : FI_SEND, &work->region)) {
    void *descriptor = descriptor_of(work->region);
    start =
        receives
            ? start_of("fi_trecv",
                       fi_trecv(provider.endpoint, work->buffer, work->size, descriptor, FI_ADDR_UNSPEC, tag, 0, work))
            : start_of("fi_tsend", fi_tsend(provider.endpoint, work->buffer, work->size, descriptor, peer, tag, work));
  }
  if (start == STARTED) {
    list_add(&provider.transfers, &work->node);
  } else {
    close_region(&work->region);
  }
  return start;
}

static void finish(struct work *work, size_t size, bool failed, void (*finished)(struct work *, bool)) {
  list_remove(&work->node);
  close_region(&work->region);
  if (work->kind == RECEIVES_PACKET || work->kind == RECEIVES_TRANSFER) work->size = size;
  if (work->kind == RECEIVES_PACKET) list_add(&provider.unposted, &work->node);
  if (work->kind == SENDS_PACKET) list_add(&provider.free, &work->node);
  finished(work, failed);
}

// is_started tells our work from the context with which a provider reports the failure of an injected packet.
static bool is_started(const void *context) {
  for (const struct work *work = provider.packets; work < provider.packets + COUNT(provider.packets); work++) {
    if (work == context) return !work->node.next;
  }
  EACH(at, &provider.transfers) {
    if (CONTAINER(at, struct work, node) == context) return true;
  }
  return false;
}

bool provider_poll(void (*finished)(struct work *work, bool failed)) {
  if (!provider.open) return false;
  post_receives();  // if this goes on failing, the peers give the provider up
  struct fi_cq_msg_entry entries[BATCH];
  const ssize_t count = fi_cq_read(provider.queue, entries, BATCH);
  for (ssize_t i = 0; i < count; i++) finish(entries[i].op_context, entries[i].len, false, finished);
  if (count != -FI_EAVAIL) return count > 0;
  union {
    struct fi_cq_err_entry entry;
    char room[256];  // for the fields of later versions
  } error = {.room = ""};
  if (fi_cq_readerr(provider.queue, &error.entry, 0) != 1) return false;
  succeeds("a message", -error.entry.err);
  if (is_started(error.entry.op_context)) finish(error.entry.op_context, 0, true, finished);
  return true;
}

char *address_format(const struct site_address *address, char *text) {
  *text = '\0';
  for (size_t i = 0; i < address->size; i++) (void)sprintf(text + 2 * i, "%02x", address->bytes[i]);
  return text;
}

void address_parse(struct site_address *address, const char *text) {
  *address = (struct site_address){0};
  for (; address->size < sizeof address->bytes && isxdigit(text[0]) && isxdigit(text[1]); text += 2) {
    address->bytes[address->size++] = (unsigned char)strtoul((char[]){text[0], text[1], '\0'}, NULL, 16);
  }
}
