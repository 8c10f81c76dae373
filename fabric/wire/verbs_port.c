#include "wire/verbs_port.h"

#include <netinet/in.h>
#include <stdio.h>
#include <string.h>

#include "base/settings.h"

// DSCP 26 with ECN. UCX uses it, so a site's lossless class is most likely this one.
enum { ROCE_TRAFFIC_CLASS = 106 };

// gid_merit prefers an IPv4 address to a routable IPv6 one, and that to a link-local one; 0 is no address.
static int gid_merit(const union ibv_gid *gid) {
  struct in6_addr address;
  memcpy(&address, gid, sizeof address);
  if (gid->global.interface_id == 0) return 0;
  if (IN6_IS_ADDR_V4MAPPED(&address)) return 3;
  return IN6_IS_ADDR_LINKLOCAL(&address) ? 1 : 2;
}

static bool choose_gid(struct port *port) {
  int first = settings()->gid;
  if (first < 0) first = port_is_roce(port) ? settings()->roce_gid : 0;
  const int end = first < 0 ? (int)smaller((size_t)port->attributes.gid_tbl_len, UINT8_MAX + 1) : first + 1;
  int best = 0;
  for (int index = first < 0 ? 0 : first; index < end; index++) {
    union ibv_gid gid;
    if (ibv()->query_gid(port->context, port->number, index, &gid) != 0) continue;
    // The kernel lists an address for RoCE v1 first, and again for v2, which can be routed.
    const bool again = best > 0 && memcmp(gid.raw, port->gid.raw, sizeof gid.raw) == 0;
    if (!again && gid_merit(&gid) <= best) continue;
    best = gid_merit(&gid);
    port->gid = gid;
    port->gid_index = (uint8_t)index;
  }
  return best > 0;
}

// choose_partition takes the first key of a full member, as UCX does: two limited members cannot talk.
static bool choose_partition(struct port *port) {
  if (port_is_roce(port)) {
    port->key = UINT16_MAX;
    return true;
  }
  const int wanted = settings()->partition;
  for (uint16_t index = 0; index < port->attributes.pkey_tbl_len && !(port->key & FULL_MEMBER); index++) {
    __be16 entry = 0;
    if (ibv()->query_pkey(port->context, port->number, index, &entry) != 0) continue;
    const uint16_t key = ntohs(entry);
    const int partition = key & ~FULL_MEMBER;
    if (partition == 0 || (wanted >= 0 && partition != wanted) || (port->key && !(key & FULL_MEMBER))) continue;
    port->key = key;
    port->key_index = index;
  }
  return port->key || wanted < 0;  // index 0 is worth a try if the table cannot be read
}

unsigned port_speed(const struct port *port) {
  // Both fields have one bit set.
  static const unsigned lanes[] = {1, 4, 8, 12, 2};
  static const unsigned lane_speeds[] = {2500, 5000, 10000, 10000, 14000, 25000, 50000, 100000};
  const size_t width = (size_t)ffs(port->attributes.active_width) - 1;
  const size_t speed = (size_t)ffs(port->attributes.active_speed) - 1;
  return width < COUNT(lanes) && speed < COUNT(lane_speeds) ? lanes[width] * lane_speeds[speed] : 0;
}

static bool named_by_site(const struct port *port) {
  char list[sizeof settings()->site_ports + 2];
  char item[IBV_SYSFS_NAME_MAX + sizeof ",:255,"];
  (void)snprintf(list, sizeof list, ",%s,", settings()->site_ports);
  (void)snprintf(item, sizeof item, ",%s:%u,", port->context->device->name, port->number);
  return strstr(list, item) && list[1] != '^';
}

static uint64_t merit(const struct port *port) {
  const uint64_t kind = 4U * named_by_site(port) + 2U * (port->key >= FULL_MEMBER) + !port_is_roce(port);
  return kind << 32 | port_speed(port);
}

static void insert(struct ports *ports, const struct port *port) {
  size_t at = ports->count++;
  for (; at > 0 && merit(&ports->all[at - 1]) < merit(port); at--) ports->all[at] = ports->all[at - 1];
  ports->all[at] = *port;
}

static void add_ports(struct ports *ports, struct ibv_context *context, bool *other_partition) {
  const struct settings *wanted = settings();
  struct ibv_device_attr device;
  if (ibv()->query_device(context, &device) != 0) return;
  for (int number = 1; number <= device.phys_port_cnt && ports->count < MOST_PORTS; number++) {
    if (wanted->port >= 0 && wanted->port != number) continue;
    struct port port = {.context = context, .number = (uint8_t)number, .most_pairs = device.max_qp};
    if (ibv()->query_port(context, port.number, (void *)&port.attributes) != 0) continue;
    if (port.attributes.state != IBV_PORT_ACTIVE || !choose_gid(&port)) continue;
    if (!choose_partition(&port)) {
      *other_partition = true;
      continue;
    }
    if (port_is_roce(&port)) port.traffic_class = ROCE_TRAFFIC_CLASS;
    if (wanted->traffic_class >= 0) port.traffic_class = (uint8_t)wanted->traffic_class;
    if (wanted->service_level >= 0) port.service_level = (uint8_t)wanted->service_level;
    insert(ports, &port);
  }
}

bool port_present(void) {
  int count = 0;
  struct ibv_device **devices = ibv() ? ibv()->get_device_list(&count) : NULL;
  if (devices) ibv()->free_device_list(devices);
  return count > 0;
}

void ports_open(struct ports *ports) {
  *ports = (struct ports){.problem = "libibverbs.so.1 is not installed"};
  if (!ibv()) return;
  const char *wanted = settings()->device;
  ports->problem = *wanted ? "there is no RDMA device of the name in LAM_FABRIC_DEVICE" : "there is no RDMA device";
  struct ibv_device **devices = ibv()->get_device_list(NULL);
  if (!devices) return;
  bool other_partition = false;
  for (struct ibv_device **at = devices; *at && ports->opened < MOST_PORTS; at++) {
    if ((*at)->transport_type != IBV_TRANSPORT_IB || (*wanted && strcmp(wanted, (*at)->name) != 0)) continue;
    ports->problem = "the RDMA device cannot be opened";
    struct ibv_context *context = ibv()->open_device(*at);
    if (!context) continue;
    ports->contexts[ports->opened++] = context;
    add_ports(ports, context, &other_partition);
  }
  ibv()->free_device_list(devices);
  if (ports->opened > 0) ports->problem = "no RDMA port is active and has an address";
  if (other_partition) ports->problem = "no active port is in the partition of LAM_FABRIC_PKEY or UCX_IB_PKEY";
}

void ports_close(struct ports *ports, const struct ibv_context *kept) {
  for (size_t i = 0; i < ports->opened; i++) {
    if (ports->contexts[i] != kept) ibv()->close_device(ports->contexts[i]);
  }
}
