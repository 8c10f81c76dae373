// Netlink sockets, as libraries keep them open to ask the kernel for interfaces and
// routes, or to hear of devices: netlink(7).
#include "things.h"
#include <linux/filter.h>
#include <linux/rtnetlink.h>
#include <poll.h>
#include <sys/socket.h>

static struct sockaddr_nl name_of(int fd, int (*get)(int, struct sockaddr *, socklen_t *)) {
  struct sockaddr_nl a = {0};
  socklen_t n = sizeof a;
  need(!get(fd, (void *)&a, &n));
  return a;
}

static unsigned port(int fd) { return name_of(fd, (void *)getsockname).nl_pid; }

// bound makes a socket with a port; 0 lets the kernel choose.
static int bound(int protocol, unsigned at) {
  struct sockaddr_nl a = {.nl_family = AF_NETLINK, .nl_pid = at};
  int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_NONBLOCK, protocol);
  need(fd >= 0 && !bind(fd, (void *)&a, sizeof a));
  return fd;
}

// unique returns a port that tests which run side by side do not choose.
static unsigned unique(void) {
  unsigned n;
  need(!getentropy(&n, sizeof n));
  return n >> 2 | 1 << 30;
}

static int waiting(int fd) { return poll(&(struct pollfd){fd, POLLIN, 0}, 1, 0); }

// ask asks for the list of interfaces.
static int ask(int fd) {
  struct { struct nlmsghdr h; struct ifinfomsg i; } m = {{sizeof m, RTM_GETLINK, NLM_F_REQUEST | NLM_F_DUMP, 7, 0}, {0}};
  return send(fd, &m, sizeof m, 0) == sizeof m;
}

// answers tells whether nothing waits, and a new list comes whole and for that port.
static int answers(int fd, unsigned at) {
  static char buf[65536] __attribute__((aligned(8)));
  if (waiting(fd) || !ask(fd)) return 0;
  for (int n; (n = recv(fd, buf, sizeof buf, 0)) > 0;)
    for (struct nlmsghdr *h = (void *)buf; NLMSG_OK(h, n); h = NLMSG_NEXT(h, n)) {
      if (h->nlmsg_pid != at || h->nlmsg_type == NLMSG_ERROR) return 0;
      if (h->nlmsg_type == NLMSG_DONE) return 1;
    }
  return 0;
}

static int set(int fd, int level, int option, int v) { return !setsockopt(fd, level, option, &v, sizeof v); }

static uint64_t get(int fd, int level, int option) {
  uint64_t v = 0;
  socklen_t n = sizeof v;
  need(!getsockopt(fd, level, option, &v, &n));
  return v;
}

static int filter(int fd, int first) {
  struct sock_filter all[] = {BPF_STMT(BPF_LD | BPF_IMM, 0), BPF_STMT(BPF_RET | BPF_K, ~0u)};
  struct sock_fprog p = {1 + first, all + !first};
  return !setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &p, sizeof p);
}

static int filter_length(int fd) {
  socklen_t n = 0;
  return getsockopt(fd, SOL_SOCKET, SO_GET_FILTER, NULL, &n) ? -1 : (int)n;
}

static int join(int fd, int to) { return !connect(fd, (void *)&(struct sockaddr_nl){AF_NETLINK, 0, to ? port(to) : 0, 0}, sizeof(struct sockaddr_nl)); }

// carries tells whether what is sent without an address arrives there.
static int carries(int fd, int to) {
  char c;
  return send(fd, "x", 1, 0) == 1 && recv(to, &c, 1, 0) == 1;
}

#define OPTION(level, name) {#name " of netlink", FN(set(monitor, level, name, first)), FN(get(monitor, level, name) == (uint64_t)first)}

int main(int argc, char **argv) {
  (void)argc;
  static int route, moved, unbound, monitor, member, from, to;
  static unsigned route_port, moved_port;
  route = bound(NETLINK_ROUTE, route_port = unique()), moved = bound(NETLINK_ROUTE, moved_port = unique());
  monitor = bound(NETLINK_KOBJECT_UEVENT, unique()), member = bound(NETLINK_ROUTE, unique());
  from = bound(NETLINK_USERSOCK, unique()), to = bound(NETLINK_USERSOCK, unique());
  unbound = socket(AF_NETLINK, SOCK_DGRAM, NETLINK_ROUTE);
  struct thing things[] = {
    {"netlink socket", FN(first || ask(route)), FN(first ? answers(route, route_port) : waiting(route))},
    {"netlink port that another socket has later", FN(first || (!close(moved) && dup2(bound(NETLINK_ROUTE, moved_port), 300) == 300 && !close(moved))),
     FN(answers(first ? moved : 300, moved_port))},
    {"netlink socket without a port", FN(first || ask(unbound)), FN(!port(unbound) == first && get(unbound, SOL_SOCKET, SO_TYPE) == SOCK_DGRAM)},
    {"NETLINK_ADD_MEMBERSHIP", // groups in which nothing happens, one of them beyond the 32 of bind(2)
     FN(set(member, SOL_NETLINK, first ? NETLINK_ADD_MEMBERSHIP : NETLINK_DROP_MEMBERSHIP, RTNLGRP_BRVLAN) && set(member, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, first ? RTNLGRP_DCB : RTNLGRP_MPLS_ROUTE)),
     FN(get(member, SOL_NETLINK, NETLINK_LIST_MEMBERSHIPS) == (1ul << (RTNLGRP_DCB - 1) | 1ul << ((first ? RTNLGRP_BRVLAN : RTNLGRP_MPLS_ROUTE) - 1)))},
    {"connected netlink socket", FN(join(from, first ? to : 0)), FN(first ? carries(from, to) : !name_of(from, (void *)getpeername).nl_pid)},
    {"SO_ATTACH_FILTER of netlink", FN(filter(monitor, first)), FN(filter_length(monitor) == 1 + first)},
    {"SO_RCVBUF of netlink", FN(set(monitor, SOL_SOCKET, SO_RCVBUF, first ? 20000 : 40000)), FN(get(monitor, SOL_SOCKET, SO_RCVBUF) == (first ? 40000u : 80000u))},
    OPTION(SOL_SOCKET, SO_PASSCRED),
    OPTION(SOL_NETLINK, NETLINK_PKTINFO),
    OPTION(SOL_NETLINK, NETLINK_BROADCAST_ERROR),
    OPTION(SOL_NETLINK, NETLINK_NO_ENOBUFS),
    OPTION(SOL_NETLINK, NETLINK_CAP_ACK),
    OPTION(SOL_NETLINK, NETLINK_EXT_ACK),
    OPTION(SOL_NETLINK, NETLINK_GET_STRICT_CHK),
    {"unread netlink message", FN(ask(route)), FN(waiting(route)), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
