#include "base/settings.h"

#include <arpa/inet.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { DEFAULT_BUFFER_MB = 64, LARGEST_NUMBER = 1000 * 1000 };

static struct settings loaded;
static bool wrong;

static const char *variable(const char *name) {
  const char *value = getenv(name);
  return value ? value : "";
}

static void refuse(const char *name, const char *wanted) {
  (void)fprintf(stderr, "lampause fabric: %s=%s: give %s\n", name, variable(name), wanted);
  wrong = true;
}

// take_number reads a decimal or, after 0x, hexadecimal number, and moves `text` behind it. It returns -1 for
// none, or one above the limit.
static long take_number(const char **text, long limit) {
  if (**text < '0' || **text > '9') return -1;
  char *end = NULL;
  const long value = strtol(*text, &end, strncasecmp(*text, "0x", 2) == 0 ? 16 : 10);
  *text = end;
  return value <= limit ? value : -1;
}

static size_t number(const char *name, size_t otherwise, long limit) {
  const char *text = variable(name);
  if (!*text) return otherwise;
  const long value = take_number(&text, limit);
  if (value < 0 || *text) refuse(name, limit == 1 ? "0 or 1" : "a whole number up to a million");
  return (size_t)value;
}

static void load_device(void) {
  const char *text = variable("LAM_FABRIC_DEVICE");
  const size_t length = strcspn(text, ":");
  bool valid = length < sizeof loaded.device;
  if (valid) memcpy(loaded.device, text, length);
  text += length;
  int *const fields[] = {&loaded.port, &loaded.gid};
  for (size_t i = 0; i < COUNT(fields); i++) {
    *fields[i] = -1;
    if (*text != ':') continue;
    text++;
    *fields[i] = (int)take_number(&text, UINT8_MAX);
    valid = valid && *fields[i] >= 0;
  }
  if (!valid || *text) refuse("LAM_FABRIC_DEVICE", "NAME, NAME:PORT or NAME:PORT:GID-INDEX, such as mlx5_0:1");
}

// path_number reads a variable, or else the one by which sites tell UCX the same. It returns -1 for "auto".
static int path_number(const char *own, const char *of_ucx, long limit, const char *wanted) {
  const char *name = own && *variable(own) ? own : of_ucx;
  const char *text = variable(name);
  if (!*text || strcasecmp(text, "auto") == 0) return -1;
  const long value = take_number(&text, limit);
  if (value >= 0 && !*text) return (int)value;
  refuse(name, wanted);
  return -1;
}

static void load_path(void) {
  static const char keys[] = "auto or a partition key from 0x1 to 0x7fff, or 0x8001 to 0xffff";
  const int key = path_number("LAM_FABRIC_PKEY", "UCX_IB_PKEY", UINT16_MAX, keys);
  loaded.partition = key < 0 ? -1 : key & ~FULL_MEMBER;
  if (loaded.partition == 0) refuse(*variable("LAM_FABRIC_PKEY") ? "LAM_FABRIC_PKEY" : "UCX_IB_PKEY", keys);
  loaded.service_level = path_number("LAM_FABRIC_SL", "UCX_IB_SL", 15, "auto or a service level from 0 to 15");
  loaded.traffic_class = path_number("LAM_FABRIC_TRAFFIC_CLASS", "UCX_IB_TRAFFIC_CLASS", UINT8_MAX,
                                     "auto or a traffic class from 0 to 255");
  loaded.roce_gid = path_number(NULL, "UCX_IB_GID_INDEX", UINT8_MAX, "auto or an index from 0 to 255");
  const char *ports = variable("UCX_NET_DEVICES");
  if (!strchr(ports, ':')) ports = variable("LAM_FABRIC_UCX");  // its value before a pod gave UCX its own link
  (void)snprintf(loaded.site_ports, sizeof loaded.site_ports, "%s", ports);
}

// first_address prefers the interface of the pod: another may have the same address on every host.
static uint32_t first_address(void) {
  uint32_t ip = htonl(INADDR_LOOPBACK);
  struct ifaddrs *all = NULL;
  if (getifaddrs(&all) != 0) return ip;
  for (const struct ifaddrs *at = all; at; at = at->ifa_next) {
    if (at->ifa_addr && at->ifa_addr->sa_family == AF_INET && (at->ifa_flags & (IFF_UP | IFF_LOOPBACK)) == IFF_UP) {
      const bool of_pod = strcmp(at->ifa_name, variable("LAMPAUSE_LINK")) == 0;
      if (of_pod || ip == htonl(INADDR_LOOPBACK))
        ip = ((const struct sockaddr_in *)(void *)at->ifa_addr)->sin_addr.s_addr;
      if (of_pod) break;
    }
  }
  freeifaddrs(all);
  return ip;
}

static void load(void) {
  const char *wire = variable("LAM_FABRIC");
  loaded.rdma = !*wire || strcmp(wire, "rdma") == 0;
  loaded.ofi = strcmp(wire, "ofi") == 0;
  if (!loaded.rdma && !loaded.ofi && strcmp(wire, "socket") != 0) refuse("LAM_FABRIC", "ofi, rdma or socket");
  loaded.shm = number("LAM_FABRIC_SHM", 1, 1);
  loaded.statistics = number("LAM_FABRIC_STATS", 0, 1);
  loaded.buffer_limit = number("LAM_FABRIC_BUFFER_MB", DEFAULT_BUFFER_MB, LARGEST_NUMBER) * MEGABYTE;
  loaded.close_every = number("LAM_FABRIC_CLOSE_MS", 0, LARGEST_NUMBER) * MILLISECOND;
  load_device();
  if (loaded.rdma) load_path();

  const char *address = variable("LAM_FABRIC_ADDRESS");
  if (!*address) {
    loaded.ip = first_address();
  } else if (inet_pton(AF_INET, address, &loaded.ip) != 1) {
    refuse("LAM_FABRIC_ADDRESS", "an IPv4 address");
  }
  const char *pod = variable("LAM_FABRIC_POD");
  if (*pod == '@' && strlen(pod) <= sizeof loaded.pod) {
    memcpy(loaded.pod, pod + 1, strlen(pod));
  } else if (*pod) {
    refuse("LAM_FABRIC_POD", "no value: mpirun sets it");
  }
  loaded.ofi = loaded.ofi && *pod;  // whose supervisor has the directory
}

const struct settings *settings(void) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, load);
  return wrong ? NULL : &loaded;
}
