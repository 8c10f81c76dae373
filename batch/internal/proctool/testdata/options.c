// Options of sockets: socket(7), ip(7), ipv6(7), tcp(7), udp(7), unix(7).
#include "things.h"
#include <arpa/inet.h>
#include <errno.h>
#include <linux/filter.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>

enum { PAIR, DGRAM, UDP, UDP6, CONN, LISTEN, CONN6, UNBOUND6, BOUND6, KINDS };

static int fds[KINDS];
static const char *kinds[] = {"unix", "unix datagram", "udp", "udp6", "tcp", "tcp listener", "tcp6", "unbound tcp6", "bound tcp6"};

static struct option {
  const char *name;
  int level, option, first, second;
  unsigned on; // kinds of sockets, one bit each
} options[] = {
#define ALL 127
#define INET (1 << UDP | 1 << CONN | 1 << LISTEN)
#define INET6 (1 << UDP6 | 1 << CONN6)
#define TCP (1 << CONN | 1 << LISTEN)
#define MAY_LISTEN (1 << LISTEN | 1 << UNBOUND6 | 1 << BOUND6)
#define O(level, name, a, b, on) {#name, level, name, a, b, on}
#define N(level, name, number, a, b, on) {name, level, number, a, b, on}
  O(SOL_SOCKET, SO_BROADCAST, 1, 0, 1 << UDP | 1 << UDP6),
  O(SOL_SOCKET, SO_KEEPALIVE, 1, 0, 1 << CONN | 1 << LISTEN),
  O(SOL_SOCKET, SO_REUSEADDR, 1, 0, ALL),
  O(SOL_SOCKET, SO_REUSEPORT, 1, 0, INET),
  O(SOL_SOCKET, SO_OOBINLINE, 1, 0, TCP | 1 << UDP),
  O(SOL_SOCKET, SO_DONTROUTE, 1, 0, INET),
  O(SOL_SOCKET, SO_RCVBUF, 20000, 40000, ALL),
  O(SOL_SOCKET, SO_SNDBUF, 20000, 40000, ALL),
  O(SOL_SOCKET, SO_RCVLOWAT, 7, 1, 1 << PAIR | TCP),
  O(SOL_SOCKET, SO_PASSCRED, 1, 0, 1 << PAIR | 1 << DGRAM),
  N(SOL_SOCKET, "SO_PASSPIDFD", 76, 1, 0, 1 << PAIR | 1 << DGRAM),
  N(SOL_SOCKET, "SO_PASSRIGHTS", 83, 0, 1, 1 << PAIR | 1 << DGRAM),
  O(SOL_SOCKET, SO_TIMESTAMP, 1, 0, 1 << UDP | 1 << PAIR | 1 << DGRAM),
  O(SOL_SOCKET, SO_TIMESTAMPING, 8, 0, 1 << UDP | TCP),
  O(SOL_SOCKET, SO_BUSY_POLL, 20, 30, INET),
  O(SOL_SOCKET, SO_PREFER_BUSY_POLL, 1, 0, INET),
  O(SOL_SOCKET, SO_MARK, 3, 5, INET),
  O(SOL_SOCKET, SO_INCOMING_CPU, 1, 0, MAY_LISTEN),
  O(SOL_SOCKET, SO_ZEROCOPY, 1, 0, INET),
  O(SOL_SOCKET, SO_RXQ_OVFL, 1, 0, 1 << UDP),
  O(SOL_SOCKET, SO_NO_CHECK, 1, 0, 1 << UDP),
  O(SOL_SOCKET, SO_SELECT_ERR_QUEUE, 1, 0, 1 << UDP),
  O(SOL_SOCKET, SO_MAX_PACING_RATE, 100000, 200000, INET),
  N(SOL_SOCKET, "SO_RESERVE_MEM", 73, 4096, 0, 1 << CONN),
  N(SOL_SOCKET, "SO_TXREHASH", 74, 0, 1, TCP),
  N(SOL_SOCKET, "SO_RCVMARK", 75, 1, 0, 1 << UDP),
  O(IPPROTO_IP, IP_TOS, 0x10, 0x08, INET),
  O(IPPROTO_IP, IP_TTL, 33, 44, INET),
  O(SOL_SOCKET, SO_PRIORITY, 3, 5, ALL), // after IP_TOS, which sets it
  O(IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_DO, IP_PMTUDISC_DONT, INET),
  O(IPPROTO_IP, IP_FREEBIND, 1, 0, INET),
  O(IPPROTO_IP, IP_TRANSPARENT, 1, 0, INET),
  O(IPPROTO_IP, IP_PKTINFO, 1, 0, 1 << UDP),
  O(IPPROTO_IP, IP_RECVTOS, 1, 0, 1 << UDP),
  O(IPPROTO_IP, IP_RECVTTL, 1, 0, 1 << UDP),
  O(IPPROTO_IP, IP_RECVERR, 1, 0, INET),
  O(IPPROTO_IP, IP_RECVORIGDSTADDR, 1, 0, 1 << UDP),
  O(IPPROTO_IP, IP_MINTTL, 3, 0, TCP),
  O(IPPROTO_IP, IP_MULTICAST_TTL, 3, 5, 1 << UDP),
  O(IPPROTO_IP, IP_MULTICAST_IF, 0x0100007f, 0, 1 << UDP), // 127.0.0.1
  O(IPPROTO_IP, IP_MULTICAST_LOOP, 0, 1, 1 << UDP),
  O(IPPROTO_IP, IP_MULTICAST_ALL, 0, 1, 1 << UDP),
  O(IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1, 0, TCP),
  N(IPPROTO_IP, "IP_LOCAL_PORT_RANGE", 51, 50000 << 16 | 40000, 0, INET),
  O(IPPROTO_IPV6, IPV6_V6ONLY, 1, 0, 1 << UNBOUND6),
  O(IPPROTO_IPV6, IPV6_TCLASS, 0x10, 0x08, INET6),
  O(IPPROTO_IPV6, IPV6_UNICAST_HOPS, 33, 44, INET6),
  O(IPPROTO_IPV6, IPV6_RECVPKTINFO, 1, 0, 1 << UDP6),
  O(IPPROTO_IPV6, IPV6_RECVHOPLIMIT, 1, 0, 1 << UDP6),
  O(IPPROTO_IPV6, IPV6_RECVTCLASS, 1, 0, 1 << UDP6),
  O(IPPROTO_IPV6, IPV6_RECVERR, 1, 0, 1 << UDP6),
  O(IPPROTO_IPV6, IPV6_MTU_DISCOVER, IPV6_PMTUDISC_DO, IPV6_PMTUDISC_DONT, INET6),
  O(IPPROTO_IPV6, IPV6_MULTICAST_HOPS, 3, 5, 1 << UDP6),
  O(IPPROTO_IPV6, IPV6_MULTICAST_LOOP, 0, 1, 1 << UDP6),
  O(IPPROTO_IPV6, IPV6_AUTOFLOWLABEL, 0, 1, INET6),
  O(IPPROTO_TCP, TCP_NODELAY, 1, 0, TCP),
  O(IPPROTO_TCP, TCP_CORK, 1, 0, 1 << CONN),
  O(IPPROTO_TCP, TCP_KEEPIDLE, 33, 44, TCP),
  O(IPPROTO_TCP, TCP_KEEPINTVL, 33, 44, TCP),
  O(IPPROTO_TCP, TCP_KEEPCNT, 3, 5, TCP),
  O(IPPROTO_TCP, TCP_SYNCNT, 3, 5, TCP),
  O(IPPROTO_TCP, TCP_LINGER2, 3, 5, TCP),
  O(IPPROTO_TCP, TCP_USER_TIMEOUT, 30000, 50000, TCP),
  O(IPPROTO_TCP, TCP_NOTSENT_LOWAT, 3000, 5000, TCP),
  O(IPPROTO_TCP, TCP_WINDOW_CLAMP, 30000, 50000, 1 << CONN),
  O(IPPROTO_TCP, TCP_DEFER_ACCEPT, 3, 0, MAY_LISTEN),
  O(IPPROTO_TCP, TCP_FASTOPEN, 3, 5, MAY_LISTEN),
  O(IPPROTO_TCP, TCP_FASTOPEN_NO_COOKIE, 1, 0, MAY_LISTEN),
  O(IPPROTO_TCP, TCP_SAVE_SYN, 1, 0, MAY_LISTEN),
  O(IPPROTO_TCP, TCP_THIN_LINEAR_TIMEOUTS, 1, 0, TCP),
  O(IPPROTO_TCP, TCP_INQ, 1, 0, 1 << CONN),
  O(IPPROTO_TCP, TCP_TX_DELAY, 1000, 0, 1 << CONN),
  N(IPPROTO_UDP, "UDP_CORK", 1, 1, 0, 1 << UDP),
  N(IPPROTO_UDP, "UDP_SEGMENT", 103, 1000, 0, 1 << UDP),
  N(IPPROTO_UDP, "UDP_GRO", 104, 1, 0, 1 << UDP),
  N(IPPROTO_UDP, "UDP_NO_CHECK6_TX", 101, 1, 0, 1 << UDP6),
};

struct on { // an option of one socket
  const struct option *option;
  int fd;
};

static int put_option(int first, const struct thing *t) {
  const struct on *s = t->what;
  int v = first ? s->option->first : s->option->second;
  return !setsockopt(s->fd, s->option->level, s->option->option, &v, sizeof v);
}

static int is_option(int first, const struct thing *t) {
  const struct on *s = t->what;
  int want = first ? s->option->first : s->option->second, got = -1;
  socklen_t len = sizeof got;
  if (s->option->level == SOL_SOCKET && (s->option->option == SO_RCVBUF || s->option->option == SO_SNDBUF)) want *= 2; // the kernel doubles it
  return !getsockopt(s->fd, s->option->level, s->option->option, &got, &len) && got == want;
}

static int time_of(int fd, int option) {
  struct timeval v = {-1, 0};
  socklen_t len = sizeof v;
  return getsockopt(fd, SOL_SOCKET, option, &v, &len) ? -1 : (int)v.tv_sec;
}

static int set_time(int fd, int option, int sec) {
  struct timeval v = {sec, 0};
  return !setsockopt(fd, SOL_SOCKET, option, &v, sizeof v);
}

static int join(int fd, int option) { // or leave a multicast group
  struct ip_mreqn v = {{htonl(0xe000004d)}, {htonl(INADDR_LOOPBACK)}, 0};
  return !setsockopt(fd, IPPROTO_IP, option, &v, sizeof v);
}

static int member(int fd) {
  if (!join(fd, IP_ADD_MEMBERSHIP)) return errno == EADDRINUSE;
  join(fd, IP_DROP_MEMBERSHIP);
  return 0;
}

static int filtered(int fd) { // by how many instructions
  socklen_t len = 0;
  return getsockopt(fd, SOL_SOCKET, SO_GET_FILTER, 0, &len) ? -1 : (int)len;
}

static int set_filter(int fd, int first) {
  struct sock_filter all = BPF_STMT(BPF_RET | BPF_K, 0xffff);
  struct sock_fprog prog = {1, &all};
  return !setsockopt(fd, SOL_SOCKET, first ? SO_ATTACH_FILTER : SO_DETACH_FILTER, &prog, sizeof prog);
}

static int device(int fd) {
  char name[16] = {0};
  socklen_t len = sizeof name;
  return !getsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, name, &len) && !strcmp(name, "lo");
}

static void open_sockets(void) {
  int pair[2], dgram[2];
  need(!socketpair(AF_UNIX, SOCK_STREAM, 0, pair) && !socketpair(AF_UNIX, SOCK_DGRAM, 0, dgram));
  fds[PAIR] = pair[0], fds[DGRAM] = dgram[0];
  fds[UDP] = socket(AF_INET, SOCK_DGRAM, 0), fds[UDP6] = socket(AF_INET6, SOCK_DGRAM, 0);
  struct sockaddr_in a = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  struct sockaddr_in6 b = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT};
  socklen_t n = sizeof a, m = sizeof b;
  fds[LISTEN] = socket(AF_INET, SOCK_STREAM, 0), fds[CONN] = socket(AF_INET, SOCK_STREAM, 0);
  need(!bind(fds[LISTEN], (void *)&a, n) && !listen(fds[LISTEN], 5) && !getsockname(fds[LISTEN], (void *)&a, &n));
  need(!connect(fds[CONN], (void *)&a, n) && accept(fds[LISTEN], 0, 0) >= 0);
  int l = socket(AF_INET6, SOCK_STREAM, 0);
  fds[CONN6] = socket(AF_INET6, SOCK_STREAM, 0);
  need(!bind(l, (void *)&b, m) && !listen(l, 5) && !getsockname(l, (void *)&b, &m));
  need(!connect(fds[CONN6], (void *)&b, m) && accept(l, 0, 0) >= 0);
  fds[UNBOUND6] = socket(AF_INET6, SOCK_STREAM, 0), fds[BOUND6] = socket(AF_INET6, SOCK_STREAM, 0);
  struct sockaddr_in6 any = {.sin6_family = AF_INET6};
  need(!setsockopt(fds[BOUND6], IPPROTO_IPV6, IPV6_V6ONLY, &(int){1}, sizeof(int)) && !bind(fds[BOUND6], (void *)&any, m));
}

static int sender, receiver; // of UDP

static int whole_datagram(void) { // what is sent now is all that comes
  char b[8] = {0};
  return send(sender, "y", 1, 0) == 1 && recv(receiver, b, 8, 0) == 1 && *b == 'y';
}

static void connect_udp(void) {
  struct sockaddr_in a = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  socklen_t n = sizeof a;
  receiver = socket(AF_INET, SOCK_DGRAM, 0), sender = socket(AF_INET, SOCK_DGRAM, 0);
  need(!bind(receiver, (void *)&a, n) && !getsockname(receiver, (void *)&a, &n) && !connect(sender, (void *)&a, n));
}

static int set_sticky(int fd, int index) {
  struct in6_pktinfo v = {.ipi6_ifindex = index};
  return !setsockopt(fd, IPPROTO_IPV6, IPV6_PKTINFO, &v, sizeof v);
}

// sticky tells whether a socket has the loopback as its interface: it rejects datagrams that name
// another one. 0x10 sends nothing.
static int sticky(int fd) {
  struct sockaddr_in6 to = {.sin6_family = AF_INET6, .sin6_port = htons(9), .sin6_addr = IN6ADDR_LOOPBACK_INIT};
  struct { struct cmsghdr h; struct in6_pktinfo v; } c = {{CMSG_LEN(sizeof c.v), IPPROTO_IPV6, IPV6_PKTINFO}, {.ipi6_ifindex = 999999}};
  struct msghdr m = {&to, sizeof to, 0, 0, &c, sizeof c, 0};
  return sendmsg(fd, &m, 0x10) < 0 && errno == EINVAL && (c.v.ipi6_ifindex = 1, !sendmsg(fd, &m, 0x10));
}

static int port(int fd) {
  struct sockaddr_in6 a;
  return getsockname(fd, (void *)&a, &(socklen_t){sizeof a}) ? -1 : a.sin6_port;
}

int main(int argc, char **argv) {
  (void)argc;
  open_sockets();
  connect_udp();
  static int group, quiet, bound, half;
  group = socket(AF_INET, SOCK_DGRAM, 0), quiet = socket(AF_INET, SOCK_DGRAM, 0), bound = socket(AF_INET, SOCK_DGRAM, 0), half = socket(AF_INET, SOCK_DGRAM, 0);
  struct sockaddr_in a = {.sin_family = AF_INET, .sin_port = htons(9), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  need(!connect(half, (void *)&a, sizeof a));
  static int fixed, fixed_later, portless;
  fixed = socket(AF_INET6, SOCK_DGRAM, 0), fixed_later = socket(AF_INET6, SOCK_DGRAM, 0), portless = socket(AF_INET6, SOCK_DGRAM, 0);
  struct thing things[400] = {
    {"IPV6_PKTINFO", FN(set_sticky(fixed, first)), FN(sticky(fixed) == first)},
    {"IPV6_PKTINFO since", FN(set_sticky(fixed_later, !first)), FN(sticky(fixed_later) != first)},
    {"udp socket without a port", FN(set_sticky(portless, first)), FN(port(portless) == 0)},
    {"IPV6_V6ONLY of bound tcp6", FN(1), FN(({ int v = 0; getsockopt(fds[BOUND6], IPPROTO_IPV6, IPV6_V6ONLY, &v, &(socklen_t){sizeof v}); v; }))},
    {"SO_RCVTIMEO", FN(set_time(fds[UDP], SO_RCVTIMEO, first ? 3 : 5)), FN(time_of(fds[UDP], SO_RCVTIMEO) == (first ? 3 : 5))},
    {"SO_SNDTIMEO", FN(set_time(fds[PAIR], SO_SNDTIMEO, first ? 3 : 5)), FN(time_of(fds[PAIR], SO_SNDTIMEO) == (first ? 3 : 5))},
    {"SO_LINGER", FN(({ struct linger v = {first, 3}; !setsockopt(fds[CONN], SOL_SOCKET, SO_LINGER, &v, sizeof v); })),
     FN(({ struct linger v = {0}; socklen_t n = sizeof v; getsockopt(fds[CONN], SOL_SOCKET, SO_LINGER, &v, &n); v.l_onoff == first; }))},
    {"SO_BINDTODEVICE", FN(!setsockopt(bound, SOL_SOCKET, SO_BINDTODEVICE, "lo", first ? 3 : 0)), FN(device(bound) == first)},
    {"SO_ATTACH_FILTER", FN(set_filter(quiet, first)), FN(filtered(quiet) == first)},
    {"IP_ADD_MEMBERSHIP", FN(join(group, first ? IP_ADD_MEMBERSHIP : IP_DROP_MEMBERSHIP)), FN(member(group) == first)},
    {"TCP_CONGESTION", FN(!setsockopt(fds[CONN], IPPROTO_TCP, TCP_CONGESTION, first ? "reno" : "cubic", 5)),
     FN(({ char v[16] = {0}; socklen_t n = 16; getsockopt(fds[CONN], IPPROTO_TCP, TCP_CONGESTION, v, &n); !strncmp(v, first ? "reno" : "cubic", 4); }))},
    {"begun datagram", FN(send(sender, "x", 1, MSG_MORE) == 1), FN(1), ALONE},
    {"datagram begun since", FN(first || send(sender, "x", 1, MSG_MORE) == 1), FN(!first || whole_datagram())},
    {"shutdown of udp", FN(!first || !shutdown(half, SHUT_RD)), FN(({ struct pollfd p = {half, POLLRDHUP, 0}; poll(&p, 1, 0) == 1; }))},
  };
  int n = 0;
  while (things[n].name) n++;
  for (const struct option *o = options; o < options + sizeof options / sizeof *options; o++)
    for (int k = 0; k < KINDS; k++) {
      if (!(o->on >> k & 1)) continue;
      struct on *on = malloc(sizeof *on);
      char *name = malloc(64);
      *on = (struct on){o, fds[k]};
      sprintf(name, "%s of %s", o->name, kinds[k]);
      things[n++] = (struct thing){name, put_option, is_option, ONCE, on, 0};
    }
  return try_things(things, n, argv + 1);
}
