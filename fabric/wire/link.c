#include "wire/link.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>

#include "protocol/input.h"
#include "site/channel.h"
#include "wire/pod.h"
#include "wire/route.h"
#include "wire/shm.h"
#include "wire/socket.h"

enum { GREETING_LIMIT = 20 * SECOND };

enum link_state { CONNECTING, AWAITS_ANSWER, AWAITS_GREETING, UP, CLOSED };

struct link {
  struct list node;
  struct links *links;
  struct peer *peer;  // of an accepted link NULL until the greeting has come
  struct wire *wire;
  enum link_state state;
  int fd;      // -1 in the link of an endpoint to itself
  int memory;  // of a shared-memory wire, while it is passed
  uint64_t deadline;
  uint64_t acknowledged;  // frames, when it came up
  struct greeting heard;
  size_t heard_size;
};

static void move_to(struct list *list, struct link *link) {
  list_remove(&link->node);
  list_add(list, &link->node);
}

static bool watch(struct link *link, int operation, uint32_t events) {
  struct epoll_event event = {.events = events, .data.ptr = link};
  return epoll_ctl(link->links->epoll, operation, link->fd, &event) == 0;
}

static void close_wire(struct link *link) {
  struct wire *wire = link->wire;
  if (!wire) return;
  struct peer *peer = link->peer;
  if (peer && wire->kind == WIRE_VERBS) {
    if (link->state == UP && peer->output.acknowledged > link->acknowledged) peer->route.verbs_failures = 0;
    if (verbs_failure(wire)) route_verbs_failed(peer, verbs_failure(wire));
  }
  list_remove(&wire->polled);
  wire->close(wire);
  link->wire = NULL;
}

void link_close(struct link *link) {
  close_wire(link);
  if (link->peer) {
    link->peer->route.link = NULL;
    if (link->state == UP) peer_detach(link->peer);
  }
  if (link->fd >= 0) {
    watch(link, EPOLL_CTL_DEL, 0);
    socket_reset(link->fd);
  }
  close_descriptor(&link->memory);
  link->state = CLOSED;
  move_to(&link->links->finished, link);
}

static void fail(struct link *link, int error) {
  if (link->peer) route_failed(link->peer, error);
  link_close(link);
}

static void bring_up(struct link *link) {
  struct links *links = link->links;
  if (!link->wire) link->wire = socket_wire(link->fd);
  if (link->wire->kind == WIRE_SHM) list_add(&links->polled, &link->wire->polled);
  move_to(link->wire->kind == WIRE_SOCKET ? &links->streams : &links->others, link);
  link->state = UP;
  link->acknowledged = link->peer->output.acknowledged;
  route_reset(link->peer);
  peer_attach(link->peer, link->wire);
}

static void make_verbs_wire(struct link *link, struct verbs_address *own) {
  const char *problem = NULL;
  link->wire = verbs_create(&link->links->polled, own, &problem);
  if (!link->wire) pod_warn("%s: the fabric falls back to sockets, which are slower; run lam doctor", problem);
}

static bool greet(struct link *link, const struct verbs_address *own) {
  struct greeting greeting = {.from = link->links->endpoint->name,
                              .to = link->peer->name.id,
                              .kind = link->wire ? link->wire->kind : WIRE_SOCKET,
                              .verbs = *own};
  const bool sent =
      pod_incarnation(&greeting.incarnation) && socket_send(link->fd, &greeting, sizeof greeting, link->memory);
  close_descriptor(&link->memory);
  return sent;
}

static bool offer(struct link *link) {
  int error = 0;
  socklen_t size = sizeof error;
  if (getsockopt(link->fd, SOL_SOCKET, SO_ERROR, &error, &size) != 0) return false;
  errno = error;
  if (error) return false;
  struct verbs_address own = {0};
  const enum wire_kind kind = route_kind(link->peer);
  if (kind == WIRE_SHM) link->wire = shm_create(&link->memory);
  if (kind == WIRE_VERBS) make_verbs_wire(link, &own);
  link->state = AWAITS_ANSWER;
  link->deadline = clock_now() + GREETING_LIMIT;
  return greet(link, &own) && watch(link, EPOLL_CTL_MOD, EPOLLIN);
}

// of_this_job reports whether the greeting comes from this incarnation of this job.
static bool of_this_job(const struct link *link) {
  const struct greeting *heard = &link->heard;
  const uint64_t id = link->links->endpoint->name.id;
  if (heard->to != id || heard->from.id == id || heard->from.version != PROTOCOL_VERSION) return false;
  uint64_t incarnation = 0;
  if (pod_incarnation(&incarnation) && heard->incarnation > incarnation) pod_forget();
  return pod_incarnation(&incarnation) && heard->incarnation == incarnation;
}

static bool answer(struct link *link) {
  struct endpoint *endpoint = link->links->endpoint;
  struct peer *peer = endpoint_peer(endpoint, &link->heard.from);
  struct link *other = peer->route.link;
  // If both call at once, the call of the lower id wins.
  if (other && other->state == AWAITS_ANSWER && endpoint->name.id < peer->name.id) return false;
  if (socket_hung_up(link->fd)) return false;  // the call that lost, if its greeting is read late
  if (other) link_close(other);
  if (peer->wire) channel_close(peer);  // the peer has given up the site's provider
  peer->route.link = link;
  link->peer = peer;

  struct verbs_address own = {0};
  if (link->heard.kind == WIRE_SHM) link->wire = shm_join(link->memory);
  close_descriptor(&link->memory);
  if (link->heard.kind == WIRE_VERBS && route_kind(peer) == WIRE_VERBS) {
    make_verbs_wire(link, &own);
    if (link->wire && !verbs_connect(link->wire, &link->heard.verbs, false)) return false;
  }
  return greet(link, &own);
}

static bool take_answer(struct link *link) {
  const struct greeting *heard = &link->heard;
  if (heard->from.id != link->peer->name.id) return false;
  if (heard->kind == WIRE_SOCKET) {
    close_wire(link);
    return true;
  }
  if (!link->wire || link->wire->kind != heard->kind) return false;
  return heard->kind != WIRE_VERBS || verbs_connect(link->wire, &heard->verbs, true);
}

static bool hear(struct link *link) {
  char *rest = (char *)&link->heard + link->heard_size;
  const ssize_t size = socket_receive(link->fd, rest, sizeof link->heard - link->heard_size, &link->memory);
  if (size == WIRE_BROKEN) return false;
  link->heard_size += (size_t)size;
  if (link->heard_size < sizeof link->heard) return true;
  if (!of_this_job(link) || !(link->state == AWAITS_ANSWER ? take_answer(link) : answer(link))) return false;
  bring_up(link);
  return true;
}

void link_event(struct link *link) {
  switch (link->state) {
    case CONNECTING:
      if (!offer(link)) fail(link, errno);
      break;
    case AWAITS_ANSWER:
    case AWAITS_GREETING:
      if (!hear(link)) fail(link, ECONNRESET);
      break;
    case UP:
      input_read(link->peer);
      if (link->wire->kind != WIRE_SOCKET) peer_break(link->peer);
      break;
    case CLOSED: break;
  }
}

static struct link *link_new(struct links *links, enum link_state state, uint64_t patience) {
  struct link *link = allocate(sizeof *link, 0);
  *link = (struct link){.links = links, .state = state, .fd = -1, .memory = -1, .deadline = clock_now() + patience};
  list_add(&links->pending, &link->node);
  return link;
}

void link_call(struct links *links, struct peer *peer) {
  struct link *link = link_new(links, CONNECTING, route_patience(peer));
  link->peer = peer;
  peer->route.link = link;
  if (peer->name.id == links->endpoint->name.id) {
    link->wire = allocated(shm_loop());
    bring_up(link);
    return;
  }
  const struct address address = address_of(&peer->name, route_kind(peer) == WIRE_SHM);
  link->fd = socket_connect(&address);
  if (link->fd < 0 || !watch(link, EPOLL_CTL_ADD, EPOLLOUT)) fail(link, errno);
}

void link_accept(struct links *links, int fd) {
  struct link *link = link_new(links, AWAITS_GREETING, GREETING_LIMIT);
  link->fd = fd;
  if (!watch(link, EPOLL_CTL_ADD, EPOLLIN)) link_close(link);
}

void links_init(struct links *links, struct endpoint *endpoint) {
  links->endpoint = endpoint;
  links->epoll = -1;
  list_init(&links->pending);
  list_init(&links->streams);
  list_init(&links->others);
  list_init(&links->finished);
  list_init(&links->polled);
}

void links_expire(struct links *links, uint64_t now) {
  EACH(at, &links->pending) {
    struct link *link = CONTAINER(at, struct link, node);
    if (now > link->deadline) fail(link, ETIMEDOUT);
  }
}

void links_sweep(struct links *links) {
  EACH(at, &links->finished) free(CONTAINER(at, struct link, node));
  list_init(&links->finished);
}

static void close_each(struct links *links, void (*close_one)(struct link *)) {
  struct list *const lists[] = {&links->pending, &links->streams, &links->others};
  for (size_t i = 0; i < COUNT(lists); i++) {
    EACH(at, lists[i]) close_one(CONTAINER(at, struct link, node));
  }
  close_descriptor(&links->epoll);
}

void links_close(struct links *links) {
  close_each(links, link_close);
  links_sweep(links);
}

static void close_descriptors(struct link *link) {
  close_descriptor(&link->fd);
  close_descriptor(&link->memory);
}

void links_forked(struct links *links) { close_each(links, close_descriptors); }
