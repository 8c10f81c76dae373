#include "wire/route.h"

#include <arpa/inet.h>
#include <string.h>

#include "base/settings.h"
#include "site/site.h"
#include "wire/pod.h"

enum {
  VERBS_TRIES = 3,  // failures in a row, after which a pair of ranks falls back to its socket
  FIRST_PAUSE = 200,
  FIRST_PATIENCE = 10 * MILLISECOND,
  DOUBLINGS = 8,
  ASK_EVERY = 4,  // failed calls: the peer may know of a newer incarnation
  REPORT_AFTER = 60 * SECOND,
};

static bool shares_memory(const struct peer *peer) {
  return settings()->shm && peer->name.ip == peer->endpoint->name.ip;
}

bool route_prefers_site(const struct peer *peer) {
  return settings()->ofi && !shares_memory(peer) && peer->name.id != peer->endpoint->name.id;
}

enum wire_kind route_kind(const struct peer *peer) {
  if (shares_memory(peer)) return WIRE_SHM;
  if (route_prefers_site(peer) && site_usable() && peer->route.verbs_failures < VERBS_TRIES) return WIRE_SITE;
  const bool only_bye = peer->endpoint->closing && peer_settled(peer);
  return settings()->rdma && !only_bye && peer->route.verbs_failures < VERBS_TRIES ? WIRE_VERBS : WIRE_SOCKET;
}

static uint64_t backed_off(const struct peer *peer, uint64_t first) {
  return first << smaller(peer->route.attempts, DOUBLINGS);
}

uint64_t route_patience(const struct peer *peer) { return backed_off(peer, FIRST_PATIENCE); }

void route_failed(struct peer *peer, int error) {
  struct route *route = &peer->route;
  const uint64_t now = clock_now();
  const uint64_t pause = backed_off(peer, FIRST_PAUSE);
  route->retry_at = now + pause + random_number() % pause;
  if (route->attempts++ == 0) route->down_since = now;
  if (route->attempts % ASK_EVERY == 0) pod_forget();
  if (route->attempts <= DOUBLINGS || now - route->down_since < REPORT_AFTER) return;
  route->down_since = now;
  char ip[INET_ADDRSTRLEN];
  pod_warn("a rank at %s has been out of reach for a minute (%s); its messages wait. Check the network and ulimit -n",
           inet_ntop(AF_INET, &peer->name.ip, ip, sizeof ip), strerror(error));
}

void route_verbs_failed(struct peer *peer, const char *failure) {
  if (++peer->route.verbs_failures != VERBS_TRIES) return;
  pod_warn("an RDMA link stays down (%s) and falls back to sockets, which are slower; run lam doctor", failure);
}

void route_site_failed(struct peer *peer, const char *failure) {
  if (++peer->route.verbs_failures != VERBS_TRIES) return;
  pod_warn("the site's fabric stays down between two ranks (%s), so they fall back to sockets, which are slower",
           failure);
}

void route_fall_back(struct peer *peer) {
  peer->route.verbs_failures = VERBS_TRIES;
  route_reset(peer);
}

void route_reset(struct peer *peer) {
  peer->route.attempts = 0;
  peer->route.retry_at = 0;
}

void route_retry_verbs(struct peer *peer) {
  if (peer->route.verbs_failures >= VERBS_TRIES) peer->route.verbs_failures = VERBS_TRIES - 1;
}
