#include "wire/verbs_port.h"

#include <netinet/in.h>
#include <string.h>

#include "base/settings.h"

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
  if (first < 0 && port->attributes.link_layer != IBV_LINK_LAYER_ETHERNET) first = 0;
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

static bool choose_port(struct port *port) {
  struct ibv_device_attr device;
  if (ibv()->query_device(port->context, &device) != 0) return false;
  for (int number = 1; number <= device.phys_port_cnt; number++) {
    if (settings()->port >= 0 && settings()->port != number) continue;
    port->number = (uint8_t)number;
    if (ibv()->query_port(port->context, port->number, (void *)&port->attributes) == 0 &&
        port->attributes.state == IBV_PORT_ACTIVE && choose_gid(port)) {
      return true;
    }
  }
  return false;
}

static bool is_infiniband(const struct port *port) {
  return port->context && port->attributes.link_layer != IBV_LINK_LAYER_ETHERNET;
}

// consider takes a port of the device if it is better than `best`; false if the device cannot be opened.
static bool consider(struct ibv_device *device, struct port *best) {
  struct port port = {.context = ibv()->open_device(device)};
  if (!port.context) return false;
  struct ibv_context *unused = port.context;
  if (choose_port(&port) && (!best->context || is_infiniband(&port))) {
    unused = best->context;
    *best = port;
  }
  if (unused) ibv()->close_device(unused);
  return true;
}

bool port_present(void) {
  int count = 0;
  struct ibv_device **devices = ibv() ? ibv()->get_device_list(&count) : NULL;
  if (devices) ibv()->free_device_list(devices);
  return count > 0;
}

const char *port_open(struct port *port) {
  *port = (struct port){0};
  if (!ibv()) return "libibverbs.so.1 is not installed";
  const char *wanted = settings()->device;
  const char *problem =
      *wanted ? "there is no RDMA device of the name in LAM_FABRIC_DEVICE" : "there is no RDMA device";
  struct ibv_device **devices = ibv()->get_device_list(NULL);
  if (!devices) return problem;
  for (struct ibv_device **at = devices; *at && !is_infiniband(port); at++) {
    if ((*at)->transport_type != IBV_TRANSPORT_IB || (*wanted && strcmp(wanted, (*at)->name) != 0)) continue;
    problem = consider(*at, port) ? "no RDMA port is active and has an address" : "the RDMA device cannot be opened";
  }
  ibv()->free_device_list(devices);
  return port->context ? NULL : problem;
}
