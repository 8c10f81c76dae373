// Raw and packet sockets: raw(7), packet(7). Each has an address, a protocol or a filter by
// which it hears nothing of the machine's traffic, and nothing of other tests.
#include "things.h"
#include <arpa/inet.h>
#include <linux/filter.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <netinet/icmp6.h>
#include <poll.h>
#include <sys/socket.h>

enum { EXPERIMENT = 253, ETHER_EXPERIMENT = 0x88b5, ICMP_FILTER = 1 }; // RFC 3692, IEEE 802, linux/icmp.h

static uint32_t mark; // of this run

static struct sockaddr_in own(int n) { return (struct sockaddr_in){AF_INET, 0, {htonl(0x7f000000 | (mark & 0x7ffffc) | 0x800000 | n)}, {0}}; }

static int bound(int protocol, int n) {
  struct sockaddr_in a = own(n);
  int fd = socket(AF_INET, SOCK_RAW | SOCK_NONBLOCK, protocol);
  if (fd < 0 || bind(fd, (void *)&a, sizeof a)) return -1;
  while (recv(fd, &a, 1, 0) >= 0) {}
  return fd;
}

static int dial(int fd, int n) {
  struct sockaddr_in a = own(n);
  return !connect(fd, (void *)&a, sizeof a);
}

static int waits(int fd, int ms) { return poll(&(struct pollfd){fd, POLLIN, 0}, 1, ms); }

// carries tells whether a packet without an address arrives, first of all and from the right one.
static int carries(int from, int to) {
  char b[64];
  struct sockaddr_in a;
  return send(from, "x", 1, 0) == 1 && waits(to, 10000) && recvfrom(to, b, sizeof b, 0, (void *)&a, &(socklen_t){sizeof a}) == 21 &&
         b[20] == 'x' && a.sin_addr.s_addr == own(1).sin_addr.s_addr;
}

static int set(int fd, int level, int option, int v) { return !setsockopt(fd, level, option, &v, sizeof v); }

static int get(int fd, int level, int option) {
  int v[8] = {0};
  return getsockopt(fd, level, option, v, &(socklen_t){level == IPPROTO_ICMPV6 ? sizeof v : sizeof *v}) ? -1 : *v;
}

static int block_icmp6(int fd, int first) {
  struct icmp6_filter f;
  memset(&f, 0xff, sizeof f);
  f.icmp6_filt[0] = first ? ~1u : ~(1u << 31); // types that nobody sends
  int ok = !setsockopt(fd, IPPROTO_ICMPV6, ICMP6_FILTER, &f, sizeof f);
  while (recv(fd, &f, 1, MSG_DONTWAIT) >= 0) {}
  return ok;
}

// ether makes a packet socket on the loopback interface that hears frames with our mark.
static int ether(int type) {
  struct sock_filter f[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, SKF_NET_OFF), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, ntohl(mark), 0, 1),
                            BPF_STMT(BPF_RET | BPF_K, ~0u), BPF_STMT(BPF_RET | BPF_K, 0)};
  struct sockaddr_ll a = {.sll_family = AF_PACKET, .sll_protocol = htons(ETHER_EXPERIMENT), .sll_ifindex = if_nametoindex("lo")};
  int fd = socket(AF_PACKET, type, 0);
  return setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &(struct sock_fprog){4, f}, sizeof(struct sock_fprog)) || bind(fd, (void *)&a, sizeof a) ? -1 : fd;
}

// hears sends a frame without the mark and one with it to the socket's own address.
static int hears(int fd) {
  struct sockaddr_ll a;
  uint32_t got;
  return !getsockname(fd, (void *)&a, &(socklen_t){sizeof a}) && sendto(fd, &(uint32_t){~mark}, 4, 0, (void *)&a, sizeof a) == 4 &&
         sendto(fd, &mark, 4, 0, (void *)&a, sizeof a) == 4 && waits(fd, 10000) && recv(fd, &got, 4, 0) == 4 && got == mark;
}

static int member(int fd, int how) {
  struct packet_mreq m = {if_nametoindex("lo"), PACKET_MR_MULTICAST, 6, {3}};
  memcpy(m.mr_address + 2, &mark, 4);
  return !setsockopt(fd, SOL_PACKET, how, &m, sizeof m);
}

// users tells how often the interface has the address of member.
static int users(void) {
  char line[128], address[16];
  int n = 0;
  snprintf(address, sizeof address, "0300%08x", ntohl(mark));
  FILE *f = fopen("/proc/net/dev_mcast", "r");
  while (fgets(line, sizeof line, f))
    if (strstr(line, address)) sscanf(line, "%*d %*s %d", &n);
  fclose(f);
  return n;
}

static int is_on(int fd, const char *device) {
  struct sockaddr a;
  return !getsockname(fd, &a, &(socklen_t){sizeof a}) && !strcmp(a.sa_data, device);
}

#define OPTION(fd, level, name, a, b) {#name " of a raw socket", FN(set(fd, level, name, first ? a : b)), FN(get(fd, level, name) == (first ? a : b))}

int main(int argc, char **argv) {
  (void)argc;
  static int from, to, tcp, l2tp, icmp, six, icmp6, frames, quiet, old;
  need(!getentropy(&mark, sizeof mark));
  from = bound(EXPERIMENT, 1), to = bound(EXPERIMENT, 2), tcp = bound(IPPROTO_TCP, 3), icmp = bound(IPPROTO_ICMP, 3);
  l2tp = bound(115, 3);
  six = socket(AF_INET6, SOCK_RAW, EXPERIMENT), icmp6 = socket(AF_INET6, SOCK_RAW, IPPROTO_ICMPV6);
  block_icmp6(icmp6, 1);
  frames = ether(SOCK_DGRAM), quiet = socket(AF_PACKET, SOCK_RAW, 0), old = socket(AF_PACKET, SOCK_PACKET, 0);
  struct thing things[] = {
    {"raw socket", FN(first ? dial(from, 2) : send(from, "y", 1, 0) == 1 && waits(to, 10000) && dial(from, 3)), FN(!first || carries(from, to))},
    {"raw socket that is closed later", FN(first || !close(tcp)), FN((get(tcp, SOL_SOCKET, SO_PROTOCOL) == IPPROTO_TCP) == first)},
    OPTION(icmp, IPPROTO_IP, IP_HDRINCL, 1, 0),
    OPTION(l2tp, IPPROTO_IP, IP_TTL, 7, 8),
    OPTION(icmp, IPPROTO_IP, IP_OPTIONS, 0x0494, 0x01010101), // router alert; nothing
    OPTION(icmp, SOL_RAW, ICMP_FILTER, 5, 6),
    OPTION(six, IPPROTO_IPV6, IPV6_CHECKSUM, 2, 4),
    OPTION(six, IPPROTO_IPV6, IPV6_FREEBIND, 1, 0),
    OPTION(quiet, SOL_PACKET, PACKET_AUXDATA, 1, 0),
    OPTION(quiet, SOL_PACKET, PACKET_VERSION, TPACKET_V2, TPACKET_V3),
    {"ICMP6_FILTER", FN(block_icmp6(icmp6, first)), FN(get(icmp6, IPPROTO_ICMPV6, ICMP6_FILTER) == (int)(first ? ~1u : ~(1u << 31)))},
    {"packet socket", FN(first || !close(frames)), FN(hears(frames) == first)},
    {"PACKET_ADD_MEMBERSHIP", FN(member(quiet, first ? PACKET_ADD_MEMBERSHIP : PACKET_DROP_MEMBERSHIP)), FN(users() == first)},
    {"SOCK_PACKET", FN(first ? !bind(old, &(struct sockaddr){AF_PACKET, "lo"}, sizeof(struct sockaddr)) : !close(old)), FN(is_on(old, "lo") == first)},
    {"unread packet", FN(dial(from, 2) && send(from, "y", 1, 0) == 1), FN(waits(to, 10000)), ALONE},
    {"raw socket that is shut down for writing", FN(set(from, IPPROTO_IP, IP_HDRINCL, 1) && dial(from, 2) && !shutdown(from, SHUT_WR)), FN(1), ALONE},
    {"PACKET_RX_RING", FN(!setsockopt(quiet, SOL_PACKET, PACKET_RX_RING, &(struct tpacket_req){4096, 1, 4096, 1}, sizeof(struct tpacket_req))), FN(1), ALONE},
    {"PACKET_FANOUT", FN(set(frames, SOL_PACKET, PACKET_FANOUT, PACKET_FANOUT_FLAG_UNIQUEID << 16)), FN(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
