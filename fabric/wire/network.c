#include "wire/network.h"

#include <errno.h>
#include <string.h>
#include <sys/epoll.h>

#include "base/settings.h"
#include "protocol/input.h"
#include "site/channel.h"
#include "site/site.h"
#include "wire/pod.h"
#include "wire/route.h"
#include "wire/socket.h"

enum {
  FIRST_PORT = 20000,  // below those that the kernel gives to outgoing connections
  PORTS = 10000,
  PORT_TRIES = 100,
  EVENT_BATCH = 64,
  EPOLL_EVERY = 64,  // polls, while no socket carries frames
  FULL_TICKS = 60 * SECOND / TICK,
};

// listen_all opens what is not open yet; false with errno.
static bool listen_all(struct network *network) {
  struct links *links = &network->links;
  if (links->epoll < 0) links->epoll = epoll_create1(EPOLL_CLOEXEC);
  if (links->epoll < 0) return false;
  for (size_t i = 0; i < COUNT(network->listeners); i++) {
    int *fd = &network->listeners[i];
    if (*fd >= 0) continue;
    const struct address address = address_of(&links->endpoint->name, i == 1);
    struct epoll_event event = {.events = EPOLLIN};
    *fd = socket_listen(&address);
    if (*fd >= 0 && epoll_ctl(links->epoll, EPOLL_CTL_ADD, *fd, &event) != 0) close_descriptor(fd);
    if (*fd < 0) return false;
  }
  return true;
}

static void close_listeners(struct network *network) {
  for (size_t i = 0; i < COUNT(network->listeners); i++) close_descriptor(&network->listeners[i]);
}

int network_create(struct network *network, struct endpoint *endpoint) {
  *network = (struct network){.reservation = -1, .listeners = {-1, -1}};
  links_init(&network->links, endpoint);
  endpoint->name = (struct name){.id = random_number(), .ip = settings()->ip, .version = PROTOCOL_VERSION};
  int error = EADDRINUSE;
  for (int tries = 0; tries < PORT_TRIES && error == EADDRINUSE; tries++) {
    endpoint->name.port = (uint16_t)(FIRST_PORT + random_number() % PORTS);
    const struct address address = address_of(&endpoint->name, false);
    network->reservation = socket_bind(&address, SOCK_DGRAM);
    if (network->reservation >= 0 && listen_all(network)) return 0;
    error = errno;
    network_destroy(network);
  }
  return error;
}

void network_destroy(struct network *network) {
  network_close(network);
  close_descriptor(&network->reservation);
}

void network_close(struct network *network) {
  close_listeners(network);
  links_close(&network->links);
  EACH(at, &network->links.endpoint->peers) route_reset(CONTAINER(at, struct peer, node));
}

void network_forked(struct network *network) {
  close_listeners(network);
  links_forked(&network->links);
  close_descriptor(&network->reservation);
}

static void accept_calls(struct network *network) {
  for (size_t i = 0; i < COUNT(network->listeners); i++) {
    for (int calls = 0; calls < EVENT_BATCH; calls++) {
      const int fd = socket_accept(network->listeners[i]);
      if (fd < 0) break;
      link_accept(&network->links, fd);
    }
  }
}

// take_events reports whether there were any. It leaves some for later if they take long: to connect a queue
// pair may take a second, and a checkpoint may wait for the lock.
static bool take_events(struct network *network, bool tick) {
  struct epoll_event events[EVENT_BATCH];
  const int count = epoll_wait(network->links.epoll, events, EVENT_BATCH, 0);
  const uint64_t began = tick || count > 1 ? clock_now() : 0;
  int taken = 0;
  for (; taken < count && (taken == 0 || clock_now() - began < TICK); taken++) {
    if (events[taken].data.ptr) {
      link_event(events[taken].data.ptr);
    } else {
      accept_calls(network);
    }
  }
  if (tick && taken == count && count < EVENT_BATCH) links_expire(&network->links, began);
  links_sweep(&network->links);
  return count > 0;
}

static bool serve(struct network *network, struct peer *peer) {
  bool worked = output_flush(peer);
  if (peer->broken) {
    if (peer->route.link) {
      link_close(peer->route.link);
    } else {
      channel_close(peer);
    }
    worked = true;
  }
  if (!output_pending(peer)) {
    list_remove(&peer->ready);
  } else if (!peer->wire && !peer->route.link && clock_now() >= peer->route.retry_at) {
    if (route_kind(peer) == WIRE_SITE) {
      site_call(peer);
    } else {
      link_call(&network->links, peer);
      worked = true;
    }
  }
  return worked;
}

static void watch_buffer(struct network *network) {
  const struct endpoint *endpoint = network->links.endpoint;
  network->full_ticks = endpoint->buffer_full ? network->full_ticks + 1 : 0;
  if (network->full_ticks != FULL_TICKS) return;
  pod_warn(
      "a rank holds %zu MB of short messages that nobody receives, and further sends wait; "
      "if the job hangs, raise LAM_FABRIC_BUFFER_MB",
      endpoint->buffer_limit / MEGABYTE);
}

bool network_progress(struct network *network, bool tick) {
  struct links *links = &network->links;
  bool worked = false;
  if (tick) {
    listen_all(network);  // if this goes on failing, the peers report it
    endpoint_acknowledge(links->endpoint);
    watch_buffer(network);
  }
  if (tick || !list_empty(&links->streams) || !list_empty(&links->pending) || ++network->polls % EPOLL_EVERY == 0) {
    worked = take_events(network, tick);
  }
  EACH(at, &links->polled) worked |= input_read(CONTAINER(at, struct wire, polled)->peer);
  EACH(at, &links->endpoint->ready) worked |= serve(network, CONTAINER(at, struct peer, ready));
  return worked;
}

enum farewell network_farewell(const struct network *network) {
  enum farewell state = FINISHED;
  EACH(at, &network->links.endpoint->peers) {
    const struct peer *peer = CONTAINER(at, struct peer, node);
    if (peer->gone && (!peer->wire || (peer->wire->kind == WIRE_SITE && channel_finished(peer->wire)))) continue;
    if (!peer->gone && peer->wire) return CONNECTED;
    if (state != UNDELIVERED) state = peer->gone || peer_settled(peer) ? UNANSWERED : UNDELIVERED;
  }
  return state;
}
