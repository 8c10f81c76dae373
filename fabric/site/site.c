#include "site/site.h"

#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/settings.h"
#include "site/channel.h"
#include "site/library.h"
#include "site/line.h"
#include "wire/pod.h"
#include "wire/route.h"

struct member {
  struct list node;
  struct endpoint *endpoint;
};

static struct {
  struct list members;
  struct map endpoints;  // by id
  enum { CLOSED, ASKED, PUBLISHED } state;
  uint64_t token;
  size_t lookups;  // that are not answered yet
  uint64_t stamp;  // of the settings with which the library was loaded
  bool given_up;
  const void *_Atomic caller;
} site = {.members = {&site.members, &site.members}};

static struct endpoint *endpoint_at(const struct list *node) { return CONTAINER(node, struct member, node)->endpoint; }

static const char *after(const char *line, const char *prefix) {
  return strncmp(line, prefix, strlen(prefix)) == 0 ? line + strlen(prefix) : NULL;
}

void site_note_caller(const void *code) { site.caller = code; }

// ask_for_settings passes on what the supervisor needs to check the provider as this process would use it.
static void ask_for_settings(void) {
  static const char *const prefixes[] = {"FI_", "LAM_FABRIC_", "LD_LIBRARY_PATH=", "UCX_", "PSM", "HFI_",
                                         "CXI", "OFI_",        "RDMAV_",           "IBV_", "MLX"};
  for (char **entry = environ; *entry; entry++) {
    for (size_t i = 0; i < COUNT(prefixes); i++) {
      if (after(*entry, prefixes[i]) && !strchr(*entry, '\n')) line_write("env %s\n", *entry);
    }
  }
  Dl_info caller = {0};
  char path[PATH_MAX];
  const bool named =
      dladdr(site.caller, &caller) && strstr(caller.dli_fname, ".so") && realpath(caller.dli_fname, path);
  line_write("open %s\n", named && !strchr(path, '\n') ? path : "");
}

// apply_setting takes NAME=VALUE, or NAME for a variable to remove. To set one that exists is safe among threads,
// and new ones come at the first opening, while MPI waits for it.
static void apply_setting(const char *setting) {
  const char *value = strchr(setting, '=');
  char *name = allocated(strndup(setting, strcspn(setting, "=")));
  if (value) {
    setenv(name, value + 1, 1);
  } else {
    unsetenv(name);
  }
  free(name);
}

static void publish(const struct endpoint *endpoint) {
  char text[2 * SITE_ADDRESS_LIMIT + 1];
  line_write("publish %" PRIx64 " %" PRIx64 ":%s\n", endpoint->name.id, site.token,
             address_format(provider_address(), text));
}

// open_provider loads the library anew for another stamp: providers remember the adapters and keys of a host.
static void open_provider(uint64_t stamp) {
  if (site.given_up) return;
  const bool anew = stamp != site.stamp;
  if (anew) {
    provider_close();
    library_unload();
  }
  site.stamp = stamp;
  const char *problem = provider_is_open() ? NULL : provider_open();
  if (!problem && anew && settings()->statistics)
    (void)fprintf(stderr, "lampause fabric: uses %s\n", provider_describe());
  if (problem) pod_warn("%s: a rank falls back to sockets, which are slower; run lam doctor", problem);
}

static void publish_all(void) {
  site.token = channels_begin(&site.endpoints);
  site.state = PUBLISHED;
  EACH(at, &site.members) {
    publish(endpoint_at(at));
    EACH(node, &endpoint_at(at)->peers) route_reset(CONTAINER(node, struct peer, node));
  }
}

// take_contact reads "ID TOKEN:ADDRESS". The address is empty if the peer has no provider.
static void take_contact(const char *text) {
  char *rest = NULL;
  struct contact contact;
  const uint64_t id = strtoull(text, &rest, 16);
  contact.token = strtoull(rest, &rest, 16);
  address_parse(&contact.address, rest + (*rest == ':'));
  site.lookups--;
  EACH(at, &site.members) {
    struct peer *peer = map_find(&endpoint_at(at)->by_id, id);
    if (!peer || !peer->route.asked) continue;
    peer->route.asked = false;
    if (peer->wire || peer->route.link) continue;
    if (contact.address.size > 0 && provider_is_open()) {
      channel_open(peer, &contact);
    } else {
      route_fall_back(peer);
    }
  }
}

static void take_line(const char *line) {
  const char *rest = NULL;
  if ((rest = after(line, "at "))) take_contact(rest);
  if ((rest = after(line, "env "))) apply_setting(rest);
  if ((rest = after(line, "ready "))) open_provider(strtoull(rest, NULL, 16));
  if (after(line, "off")) provider_close();
  if (rest || after(line, "off")) publish_all();
}

// withdraw ends all channels and lookups. The provider stays open if it has not been used.
static void withdraw(void) {
  line_close();
  channels_end();
  EACH(at, &site.members) {
    EACH(node, &endpoint_at(at)->peers) CONTAINER(node, struct peer, node)->route.asked = false;
  }
  site.state = CLOSED;
  site.lookups = 0;
}

static bool read_lines(void) {
  bool got = false;
  for (const char *line; (line = line_read()); got = true) take_line(line);
  if (!line_is_open()) withdraw();  // the directory has begun a new generation of addresses
  return got;
}

bool site_progress(bool tick) {
  if (list_empty(&site.members)) return false;
  if (channels_lost()) withdraw();
  bool worked = site.state != CLOSED && (tick || site.state == ASKED || site.lookups > 0) && read_lines();
  if (site.state == CLOSED && tick && line_open()) {
    ask_for_settings();
    site.state = ASKED;
  }
  line_flush();
  return channels_progress(tick) || worked;
}

void site_call(struct peer *peer) {
  if (site.state != PUBLISHED || peer->route.asked) {
    route_failed(peer, ETIMEDOUT);
    return;
  }
  char ip[INET_ADDRSTRLEN];
  line_write("find %" PRIx64 " %s\n", peer->name.id, inet_ntop(AF_INET, &peer->name.ip, ip, sizeof ip));
  peer->route.asked = true;
  site.lookups++;
}

bool site_opening(void) { return !list_empty(&site.members) && site.state != PUBLISHED; }
bool site_usable(void) { return site.state != PUBLISHED || provider_is_open() || channels_lost(); }

void site_join(struct endpoint *endpoint) {
  if (!settings()->ofi) return;
  struct member *member = allocate(sizeof *member, 0);
  member->endpoint = endpoint;
  endpoint->is_direct = route_prefers_site;
  list_add(&site.members, &member->node);
  map_add(&site.endpoints, endpoint);
  if (site.state == PUBLISHED) publish(endpoint);
}

void site_leave(struct endpoint *endpoint) {
  EACH(at, &site.members) {
    if (endpoint_at(at) != endpoint) continue;
    EACH(node, &endpoint->peers) {
      struct peer *peer = CONTAINER(node, struct peer, node);
      if (peer->wire && peer->wire->kind == WIRE_SITE) channel_close(peer);
    }
    if (site.state == PUBLISHED) line_write("withdraw %" PRIx64 "\n", endpoint->name.id);
    line_flush();
    map_remove(&site.endpoints, endpoint->name.id);
    list_remove(at);
    free(CONTAINER(at, struct member, node));
  }
  if (list_empty(&site.members)) site_close();
}

void site_close(void) {
  const bool was_open = provider_is_open();
  withdraw();
  provider_close();
  if (was_open) malloc_trim(0);  // else the freed pools of a provider, tens of megabytes, would be in each image
}

void site_give_up(void) {
  site_close();
  site.given_up = true;
}

void site_forked(void) {
  line_close();
  provider_forked();
  list_init(&site.members);
}
