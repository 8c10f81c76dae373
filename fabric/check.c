// lam-fabric-check tries the port that ranks would use; lam doctor runs it from a pod.
//
//   no argument  connects two queue pairs of the port, sends data both ways, and prints one line
//   --peer       does so with the same program on another host, in three steps. It prints its address and its
//                port, reads the other's address and connects, reads a line and sends. Each step that succeeds
//                prints a line that begins with "ok ". The queue pair stays until the input ends
//   --ofi        tries the site's libfabric instead; see check_site.h
//   --settings   only checks the variables
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/settings.h"
#include "check_site.h"
#include "wire/verbs.h"
#include "wire/verbs_device.h"

enum { WORKS, FAILS, NO_DEVICE, WRONG_SETTING };  // exit codes
enum { MESSAGE_SIZE = 64 * KILOBYTE, TIME_LIMIT = 5 * SECOND };

// One end of a connection.
struct end {
  struct wire *wire;
  struct verbs_address own, other;
  size_t written, arrived;
};

static struct list polled = {&polled, &polled};

static unsigned char byte_of(const struct verbs_address *sender, size_t offset) {
  return (unsigned char)((offset * sender->token) >> 56);
}

// These functions return NULL, or what went wrong.

static const char *advance(struct end *end) {
  unsigned char bytes[PACKET_SIZE];
  const struct iovec next = {bytes, smaller(sizeof bytes, MESSAGE_SIZE - end->written)};
  for (size_t i = 0; i < next.iov_len; i++) bytes[i] = byte_of(&end->own, end->written + i);
  const ssize_t out = next.iov_len > 0 ? end->wire->write(end->wire, &next, 1) : 0;
  const ssize_t in = end->wire->read(end->wire, bytes, sizeof bytes);
  if (verbs_failure(end->wire)) return verbs_failure(end->wire);
  end->written += (size_t)out;
  for (ssize_t i = 0; i < in; i++) {
    if (bytes[i] != byte_of(&end->other, end->arrived++)) return "the data arrives changed";
  }
  return NULL;
}

static const char *carry(struct end *ends, size_t count) {
  for (const uint64_t began = clock_now(); clock_now() - began < TIME_LIMIT;) {
    if (!verbs_poll()) usleep(MILLISECOND);
    bool done = true;
    for (struct end *end = ends; end < ends + count; end++) {
      const char *problem = advance(end);
      if (problem) return problem;
      done = done && end->written == MESSAGE_SIZE && end->arrived == MESSAGE_SIZE;
    }
    if (done) return NULL;
  }
  return "the data does not arrive";
}

static const char *create(struct end *end) {
  const char *problem = NULL;
  end->wire = verbs_create(&polled, &end->own, &problem);
  return end->wire ? NULL : problem;
}

static const char *join(struct end *end) {
  return verbs_connect(end->wire, &end->other, true) ? NULL : verbs_failure(end->wire);
}

static void describe_port(void) {
  const struct device *device = verbs_device();
  const struct port *port = &device->port;
  printf("%s port %u (%s, %g Gb/s, ", port->context->device->name, port->number,
         port_is_roce(port) ? "RoCE" : "InfiniBand", port_speed(port) / 1000.0);
  if (!port_is_roce(port)) printf("P_Key %#x, ", port->key);
  printf("GID %u, SL %u, traffic class %u, %d queue pairs)", port->gid_index, port->service_level, port->traffic_class,
         port->most_pairs);
  if (*device->problem) printf(", in place of %s", device->problem);
}

static const char *with_itself(void) {
  struct end ends[2] = {0};
  const char *problem = create(&ends[0]);
  if (problem) return problem;
  describe_port();
  printf(": ");
  problem = create(&ends[1]);
  for (size_t i = 0; i < COUNT(ends) && !problem; i++) {
    ends[i].other = ends[1 - i].own;
    problem = join(&ends[i]);
  }
  if (!problem) problem = carry(ends, COUNT(ends));
  printf("%s", problem ? "two queue pairs fail: " : "two queue pairs carry data\n");
  return problem;
}

static bool read_address(struct verbs_address *address) {
  char line[2 * sizeof *address + 2];
  if (!fgets(line, sizeof line, stdin) || strspn(line, "0123456789abcdef") != 2 * sizeof *address) return false;
  for (size_t i = 0; i < sizeof *address; i++) {
    ((unsigned char *)address)[i] = (unsigned char)strtoul((char[]){line[2 * i], line[2 * i + 1], 0}, NULL, 16);
  }
  return true;
}

static const char *with_peer(void) {
  struct end end = {0};
  const char *problem = create(&end);
  if (problem) return problem;
  printf("ok ");
  for (size_t i = 0; i < sizeof end.own; i++) printf("%02x", ((const unsigned char *)&end.own)[i]);
  printf(" ");
  describe_port();
  puts("");
  problem = read_address(&end.other) ? join(&end) : "the other host's address has not come";
  if (problem) return problem;
  puts("ok connected");
  problem = getchar() == EOF ? "the other host has not connected" : carry(&end, 1);
  if (problem) return problem;
  puts("ok received");
  while (getchar() != EOF) continue;
  return NULL;
}

int main(int argc, char **argv) {
  const char *mode = argc > 1 ? argv[1] : "";
  if (!settings()) return WRONG_SETTING;
  if (strcmp(mode, "--settings") == 0) return WORKS;
  (void)setvbuf(stdout, NULL, _IOLBF, 0);
  if (strcmp(mode, "--ofi") == 0) return check_site() ? WORKS : FAILS;
  const char *problem = "usage: lam-fabric-check [--peer | --ofi | --settings]";
  if (!*mode) problem = with_itself();
  if (strcmp(mode, "--peer") == 0) problem = with_peer();
  if (!problem) return WORKS;
  puts(problem);
  return port_present() ? FAILS : NO_DEVICE;
}
