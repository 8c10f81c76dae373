#include "site/channel.h"

#include <sched.h>
#include <stdlib.h>
#include <string.h>

#include "protocol/input.h"
#include "wire/network.h"
#include "wire/route.h"

enum {
  PACKET_WINDOW = 8,    // of the pool's packets, that one channel may be sending
  TRANSFER_WINDOW = 4,  // receives that one channel may have posted

  DRAIN_LIMIT = SECOND,  // without any news, after which the provider is closed all the same

  SILENCE_TICKS = 10 * SECOND / TICK,         // without any answer, after which a channel has failed
  FAILURE_TICKS = 2 * SECOND / TICK,          // until a failure counts: the peer may be about to take a new address
  FAREWELL_TICKS = 100 * MILLISECOND / TICK,  // for the last packet to a peer that may have ended
};

// Each packet begins with this. The last one has nothing else.
struct head {
  uint64_t key;     // of the receiver's channel; its token, if a greeting follows
  uint32_t number;  // from 0. Packets may overtake each other
  uint32_t posted;  // the tag after that of the last receive which the sender has posted
};

// The first packet of a side that has not heard of the other has this behind its head, up to the end of the address.
struct site_greeting {
  struct name from;
  uint64_t to;
  struct contact contact;
};

// A packet that cannot be read yet.
struct held {
  struct list node;
  struct head head;
  size_t begin, end;
  char bytes[];
};

// A transfer, or a packet that is sent from the frames themselves.
struct transfer {
  struct work work;
  struct list node;
  uint64_t frame_number;  // of a send
  bool done;
  char extra[];  // for the bytes to discard, or the head of a packet
};

struct channel {
  uint64_t key;  // first: its key in a map
  struct wire wire;
  struct list node, watched;
  fi_addr_t to;
  uint64_t token;          // of the other side
  uint32_t sent, read;     // packets
  unsigned sending;        // packets of the pool
  struct list held;        // by number
  uint32_t came, last_of;  // packets; the second counts all of the other side, once its last has come
  bool stopping, stopped;  // nothing more is started; the last packet is sent
  bool heard;              // the other side has the channel
  struct list sends;       // transfers, from the oldest that is not done
  struct list receives;    // likewise
  unsigned receiving;      // their number
  uint32_t posted;         // a tag has the receiver's number for the channel, and in its low byte a count
  uint32_t tag, tag_end;   // of the next send, and of the first for which the other side has no receive
  uint64_t acknowledged;   // frames, when it was opened
  unsigned ticks;          // since the last packet, or since the failure
  char *failure;
};

static struct {
  uint64_t token;
  const struct map *endpoints;
  struct map by_key;
  struct list all;
  struct list watched;  // those that may wait for the other side
  uint32_t count;       // since the provider was opened
  bool lost;
} channels = {.all = {&channels.all, &channels.all}, .watched = {&channels.watched, &channels.watched}};

static struct channel *channel_of(const struct wire *wire) { return CONTAINER(wire, struct channel, wire); }
static struct transfer *transfer_at(const struct list *node) { return CONTAINER(node, struct transfer, node); }
static struct held *held_at(const struct list *node) { return CONTAINER(node, struct held, node); }

static uint64_t key_for(uint64_t token, const struct name *from, const struct name *to) {
  return token + from->id + 3 * to->id;
}

static uint32_t next_tag(uint32_t tag) { return (tag & ~(uint32_t)UINT8_MAX) | (uint8_t)(tag + 1); }

static void fail(struct channel *channel, const char *failure) {
  if (channel->failure) return;
  channel->failure = allocated(strdup(failure));
  channel->ticks = 0;
  list_add(&channels.watched, &channel->watched);
}

static bool usable(const struct channel *channel) { return !channel->failure && !channel->stopping && !channels.lost; }

static bool started(struct channel *channel, enum start start) {
  if (start == REFUSED) fail(channel, provider_error());
  if (!channel->watched.next) channel->ticks = 0;
  list_add(&channels.watched, &channel->watched);
  return start == STARTED;
}

static ssize_t send_packet(struct channel *channel, const void *head, size_t head_size, const struct iovec *parts,
                           size_t count) {
  const struct peer *peer = channel->wire.peer;
  struct packet packet = {channel->to,
                          channel->key,
                          head,
                          head_size,
                          parts,
                          count,
                          .confirmed = channel->stopping || peer->gone || peer->output.bye_sent};
  if (!started(channel, provider_send(&packet))) return 0;
  channel->sent++;
  channel->sending += packet.reported;
  return (ssize_t)packet.size;
}

static ssize_t send_greeting(struct channel *channel, const struct iovec *parts, size_t count) {
  const struct peer *peer = channel->wire.peer;
  const struct {
    struct head head;
    struct site_greeting greeting;
  } first = {{channel->token, 0, channel->posted},
             {peer->endpoint->name, peer->name.id, {channels.token, *provider_address()}}};
  return send_packet(channel, &first, sizeof first - (SITE_ADDRESS_LIMIT - provider_address()->size), parts, count);
}

static struct head next_head(const struct channel *channel) {
  const struct peer *peer = channel->wire.peer;
  return (struct head){key_for(channel->token, &peer->endpoint->name, &peer->name), channel->sent, channel->posted};
}

static ssize_t send_numbered(struct channel *channel, const struct iovec *parts, size_t count) {
  const struct head head = next_head(channel);
  return send_packet(channel, &head, sizeof head, parts, count);
}

static struct transfer *new_transfer(const struct channel *channel, struct work work, size_t extra) {
  struct transfer *transfer = allocate(sizeof *transfer, extra);
  transfer->work = work;
  transfer->work.owner = channel->key;
  return transfer;
}

// keep_send lists a send that reads the frames from the next one on, or their payloads, unless it has not started.
static bool keep_send(struct channel *channel, struct transfer *transfer, enum start start) {
  if (!started(channel, start)) {
    free(transfer);
    return false;
  }
  transfer->frame_number = channel->wire.peer->output.written + 1;
  list_add(&channel->sends, &transfer->node);
  if (channel->wire.lent == 0) channel->wire.lent = transfer->frame_number;
  return true;
}

// lend_packet spares a long packet its copy into the pool.
static bool lend_packet(struct channel *channel, const struct iovec *parts, size_t count) {
  const struct head head = next_head(channel);
  struct transfer *transfer = new_transfer(channel, (struct work){.kind = SENDS_TRANSFER}, sizeof head);
  const struct packet packet = {.to = channel->to,
                                .head = memcpy(transfer->extra, &head, sizeof head),
                                .head_size = sizeof head,
                                .parts = parts,
                                .count = count};
  const bool lent = keep_send(channel, transfer, provider_lend(&transfer->work, &packet));
  channel->sent += lent;
  return lent;
}

static ssize_t channel_write(struct wire *wire, const struct iovec *parts, size_t count) {
  struct channel *channel = channel_of(wire);
  if (!usable(channel) || channel->sending == PACKET_WINDOW) return 0;
  if (!channel->heard) return channel->sent == 0 ? send_greeting(channel, parts, count) : 0;
  size_t size = 0;
  for (size_t i = 0; i < count; i++) size += parts[i].iov_len;
  if (size <= EAGER_LIMIT || size > wire->transfers->packet_size || !provider_can_lend(count)) {
    return send_numbered(channel, parts, count);
  }
  return lend_packet(channel, parts, count) ? (ssize_t)size : 0;
}

// send_last tells the other side that nothing more will come, as soon as all earlier sends have finished.
static void send_last(struct channel *channel) {
  if (!channel->stopping || channel->stopped || channel->failure || !channel->heard) return;
  if (channel->sending > 0 || !list_empty(&channel->sends)) return;
  send_numbered(channel, NULL, 0);
  channel->stopped = channel->sending > 0;
}

static void stop_channel(struct channel *channel) {
  channel->stopping = true;
  list_add(&channels.watched, &channel->watched);
  send_last(channel);
}

static bool is_quiet(const struct channel *channel) {
  if (channel->failure || channel->wire.peer->gone || (channel->sent == 0 && !channel->heard)) return true;
  return channel->stopped && channel->sending == 0 && channel->last_of > 0 && channel->came == channel->last_of;
}

static void take_finished(struct work *work, bool failed);

// drain_and_close waits until nothing is on its way in either direction. Providers are hardly tested on being closed
// amid traffic: rxm then uses the connection that it has just freed. What comes meanwhile is dropped, and sent again.
static void drain_and_close(void) {
  if (channels.lost) return;
  channels.lost = true;
  EACH(at, &channels.all) stop_channel(CONTAINER(at, struct channel, node));
  for (uint64_t news = clock_now(); !list_empty(&channels.watched) && clock_now() - news < DRAIN_LIMIT;) {
    while (provider_poll(take_finished)) news = clock_now();
    EACH(at, &channels.watched) {
      struct channel *channel = CONTAINER(at, struct channel, watched);
      send_last(channel);
      if (is_quiet(channel)) list_remove(at);
    }
    sched_yield();
  }
  provider_close();
}

static bool channel_receive(struct wire *wire, void *to, size_t size) {
  struct channel *channel = channel_of(wire);
  if (!usable(channel) || channel->receiving == TRANSFER_WINDOW) return false;
  struct transfer *transfer =
      new_transfer(channel, (struct work){.kind = RECEIVES_TRANSFER, .size = size}, to ? 0 : size);
  transfer->work.buffer = to ? to : transfer->extra;
  if (!started(channel, provider_transfer(&transfer->work, channel->to, channels.token ^ channel->posted))) {
    free(transfer);
    return false;
  }
  list_add(&channel->receives, &transfer->node);
  channel->receiving++;
  channel->posted = next_tag(channel->posted);
  return true;
}

static bool channel_send(struct wire *wire, const void *from, size_t size) {
  struct channel *channel = channel_of(wire);
  if (!usable(channel) || (uint8_t)channel->tag == (uint8_t)channel->tag_end) return false;
  struct transfer *transfer =
      new_transfer(channel, (struct work){.kind = SENDS_TRANSFER, .buffer = (char *)from, .size = size}, 0);
  const uint32_t tag = (channel->tag_end & ~(uint32_t)UINT8_MAX) | (uint8_t)channel->tag;
  const bool sent = keep_send(channel, transfer, provider_transfer(&transfer->work, channel->to, channel->token ^ tag));
  channel->tag += sent;
  return sent;
}

static void channel_abort(struct wire *wire) { drain_and_close(); }

static void free_channel(struct wire *wire) {
  struct channel *channel = channel_of(wire);
  if (!wire->peer->gone || !list_empty(&channel->sends) || !list_empty(&channel->receives)) channel_abort(wire);
  if (wire->peer->output.acknowledged > channel->acknowledged) wire->peer->route.verbs_failures = 0;
  if (channel->failure && channel->ticks >= FAILURE_TICKS) route_site_failed(wire->peer, channel->failure);
  EACH(at, &channel->held) free(held_at(at));
  EACH(at, &channel->sends) free(transfer_at(at));
  EACH(at, &channel->receives) free(transfer_at(at));
  list_remove(&channel->node);
  list_remove(&channel->watched);
  map_remove(&channels.by_key, channel->key);
  free(channel->failure);
  free(channel);
}

void channel_open(struct peer *peer, const struct contact *contact) {
  static const struct transfers transfers = {SITE_PACKET_SIZE - sizeof(struct head), channel_receive, channel_send,
                                             channel_abort};
  _Static_assert(sizeof(struct head) + sizeof(struct frame) + LONG_EAGER_LIMIT <= SITE_PACKET_SIZE, "a frame fits");
  struct channel *channel = allocate(sizeof *channel, 0);
  channel->key = key_for(channels.token, &peer->name, &peer->endpoint->name);
  channel->wire =
      (struct wire){.kind = WIRE_SITE, .write = channel_write, .close = free_channel, .transfers = &transfers};
  channel->token = contact->token;
  channel->posted = ++channels.count << 8;
  channel->acknowledged = peer->output.acknowledged;
  list_init(&channel->held);
  list_init(&channel->sends);
  list_init(&channel->receives);
  list_add(&channels.all, &channel->node);
  map_add(&channels.by_key, channel);
  if (!provider_add_peer(&contact->address, &channel->to)) fail(channel, provider_error());
  route_reset(peer);
  peer_attach(peer, &channel->wire);
}

void channel_close(struct peer *peer) {
  peer->wire->close(peer->wire);
  peer_detach(peer);
}

bool channel_finished(const struct wire *wire) {
  const struct channel *channel = channel_of(wire);
  return channel->failure || channel->ticks >= FAREWELL_TICKS || (channel->sending == 0 && !output_pending(wire->peer));
}

// read_packet returns how many bytes of the next packet the protocol has taken.
static size_t read_packet(struct channel *channel, const struct head *head, const char *bytes, size_t size) {
  channel->tag_end = head->posted;
  const size_t taken = input_take(channel->wire.peer, bytes, size);
  channel->read += taken == size;
  return taken;
}

static void read_held(struct channel *channel) {
  EACH(at, &channel->held) {
    struct held *held = held_at(at);
    if (held->head.number != channel->read) return;
    held->begin += read_packet(channel, &held->head, held->bytes + held->begin, held->end - held->begin);
    if (held->begin < held->end) return;
    list_remove(at);
    free(held);
  }
}

static void hold(struct channel *channel, const struct head *head, const char *bytes, size_t size) {
  struct held *held = allocate(sizeof *held, size);
  held->head = *head;
  held->end = size;
  memcpy(held->bytes, bytes, size);
  struct list *later = &channel->held;
  while (later->previous != &channel->held && (int32_t)(held_at(later->previous)->head.number - head->number) > 0) {
    later = later->previous;
  }
  list_add(later, &held->node);  // which puts it before that node
}

// take_greeting moves `bytes` behind a greeting, and returns the channel to its sender. A socket takes precedence.
static struct channel *take_greeting(const char **bytes, const char *end) {
  struct site_greeting greeting = {0};
  const size_t fixed = offsetof(struct site_greeting, contact.address.bytes);
  const size_t size = (size_t)(end - *bytes);
  memcpy(&greeting, *bytes, smaller(size, sizeof greeting));
  struct endpoint *endpoint = map_find(channels.endpoints, greeting.to);
  const size_t address_size = greeting.contact.address.size;
  if (!endpoint || address_size > SITE_ADDRESS_LIMIT || !fits(fixed, address_size, size)) return NULL;
  memset(greeting.contact.address.bytes + address_size, 0, SITE_ADDRESS_LIMIT - address_size);
  *bytes += fixed + address_size;
  struct peer *peer = endpoint_peer(endpoint, &greeting.from);
  if (!peer->wire && !peer->route.link) channel_open(peer, &greeting.contact);
  const bool ours =
      peer->wire && peer->wire->kind == WIRE_SITE && channel_of(peer->wire)->token == greeting.contact.token;
  return ours ? channel_of(peer->wire) : NULL;
}

static void take_packet(const char *bytes, const char *end) {
  struct head head;
  if ((size_t)(end - bytes) < sizeof head) return;
  memcpy(&head, bytes, sizeof head);
  bytes += sizeof head;
  struct channel *channel =
      head.key == channels.token ? take_greeting(&bytes, end) : map_find(&channels.by_key, head.key);
  if (!channel || channel->failure) return;
  channel->heard = true;
  channel->ticks = 0;
  channel->came++;
  if (bytes == end) channel->last_of = head.number + 1;
  if (bytes == end || channels.lost) {
    stop_channel(channel);
    return;
  }
  if (head.number == channel->read) bytes += read_packet(channel, &head, bytes, (size_t)(end - bytes));
  if (bytes < end) {
    hold(channel, &head, bytes, (size_t)(end - bytes));
  } else {
    read_held(channel);
  }
}

// remove_done frees and counts the transfers that are done, up to the first that is not. It returns that one, or NULL.
static const struct transfer *remove_done(struct list *transfers, unsigned *count) {
  EACH(at, transfers) {
    if (!transfer_at(at)->done) return transfer_at(at);
    list_remove(at);
    free(transfer_at(at));
    ++*count;
  }
  return NULL;
}

static void finish_transfer(struct channel *channel, struct work *work) {
  CONTAINER(work, struct transfer, work)->done = true;
  unsigned arrived = 0;
  unsigned sent = 0;
  remove_done(&channel->receives, &arrived);
  channel->receiving -= arrived;
  channel->wire.arrived += arrived;
  const struct transfer *oldest = remove_done(&channel->sends, &sent);
  channel->wire.lent = oldest ? oldest->frame_number : 0;
  channel->ticks = 0;
  if (!channels.lost) read_held(channel);
}

static void take_finished(struct work *work, bool failed) {
  if (work->kind == RECEIVES_PACKET) {
    if (!failed && channels.token) take_packet(work->buffer, work->buffer + work->size);
    return;
  }
  struct channel *channel = map_find(&channels.by_key, work->owner);
  if (!channel) return;  // it was closed with a packet on its way
  if (failed) fail(channel, provider_error());
  if (work->kind == SENDS_PACKET) channel->sending--;
  if (work->kind != SENDS_PACKET && !channel->failure) finish_transfer(channel, work);
  send_last(channel);
}

static bool awaits_answer(const struct channel *channel) {
  const struct peer *peer = channel->wire.peer;
  return !channel->heard || channel->stopping || !list_empty(&peer->output.frames) || output_pending(peer) ||
         peer->output.bye_sent;
}

static void watch_channel(struct channel *channel) {
  channel->ticks++;
  send_last(channel);
  if (channel->wire.peer->gone) {
    if (channel_finished(&channel->wire)) list_remove(&channel->watched);
  } else if (channel->failure) {
    if (channel->ticks >= FAILURE_TICKS) peer_break(channel->wire.peer);
  } else if (!awaits_answer(channel)) {
    list_remove(&channel->watched);
  } else if (channel->ticks >= SILENCE_TICKS) {
    fail(channel, "a peer has not answered for 10 s");
  }
}

bool channels_progress(bool tick) {
  if (channels.lost) return false;
  const bool worked = provider_poll(take_finished);
  if (tick && !worked) {
    EACH(at, &channels.watched) watch_channel(CONTAINER(at, struct channel, watched));
  }
  return worked;
}

uint64_t channels_begin(const struct map *endpoints) {
  channels.endpoints = endpoints;
  channels.token = random_number() | 1;
  return channels.token;
}

void channels_end(void) {
  if (channels.count > 0) drain_and_close();
  EACH(at, &channels.all) channel_close(CONTAINER(at, struct channel, node)->wire.peer);
  channels.token = channels.count = 0;
  channels.lost = false;
}

bool channels_lost(void) { return channels.lost; }
