// lam-fabric-check connects two queue pairs of the port that ranks would use, and sends data both ways.
// lam doctor runs it from a pod. It ends with 0 if that works, with 2 without a device, and else with 1.
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/settings.h"
#include "wire/verbs.h"
#include "wire/verbs_port.h"

enum { WORKS, FAILS, NO_DEVICE };
enum { MESSAGE_SIZE = 64 * KILOBYTE, TIME_LIMIT = 5 * SECOND };

// carry returns NULL, or what went wrong.
static const char *carry(struct wire *from, struct wire *to) {
  static unsigned char sent[MESSAGE_SIZE];
  static unsigned char received[MESSAGE_SIZE];
  const uint64_t pattern = random_number();
  for (size_t i = 0; i < sizeof sent; i++) sent[i] = (unsigned char)((i * pattern) >> 56);
  size_t written = 0;
  size_t arrived = 0;
  for (const uint64_t began = clock_now(); arrived < sizeof received;) {
    if (clock_now() - began > TIME_LIMIT) return "the data does not arrive";
    if (!verbs_poll()) usleep(MILLISECOND);
    const struct iovec rest = {sent + written, sizeof sent - written};
    const ssize_t out = rest.iov_len > 0 ? from->write(from, &rest, 1) : 0;
    const ssize_t in = to->read(to, received + arrived, sizeof received - arrived);
    if (verbs_failure(from)) return verbs_failure(from);
    if (verbs_failure(to)) return verbs_failure(to);
    written += (size_t)out;
    arrived += (size_t)in;
  }
  return memcmp(sent, received, sizeof sent) == 0 ? NULL : "the data arrives changed";
}

static const char *check(void) {
  static struct list polled;
  struct verbs_address addresses[2];
  struct wire *wires[2];
  const char *problem = NULL;
  list_init(&polled);
  for (int i = 0; i < 2; i++) {
    wires[i] = verbs_create(&polled, &addresses[i], &problem);
    if (!wires[i]) return problem;
  }
  for (int i = 0; i < 2; i++) {
    if (!verbs_connect(wires[i], &addresses[1 - i], true)) return verbs_failure(wires[i]);
  }
  problem = carry(wires[0], wires[1]);
  return problem ? problem : carry(wires[1], wires[0]);
}

int main(void) {
  if (!settings()) return FAILS;
  const char *problem = check();
  const struct port *port = verbs_port();
  if (port->context) {
    printf("%s port %u (%s, GID %u): %s", port->context->device->name, port->number,
           port->attributes.link_layer == IBV_LINK_LAYER_ETHERNET ? "RoCE" : "InfiniBand", port->gid_index,
           problem ? "two queue pairs fail: " : "");
  }
  puts(problem ? problem : "two queue pairs carry data");
  if (!problem) return WORKS;
  return port_present() ? FAILS : NO_DEVICE;
}
