// Sockets in states that programs pass through: not connected yet, under names that
// are gone, on a port that several share, with more bytes than a new one has room for.
#include "things.h"
#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>

struct name {
  struct sockaddr_un a;
  socklen_t n;
};

static struct name path(const char *rest) {
  struct name x = {{AF_UNIX, ""}, sizeof x.a};
  need(getcwd(x.a.sun_path, sizeof x.a.sun_path - strlen(rest)));
  strcat(x.a.sun_path, rest);
  return x;
}

// abstract returns a name of n bytes that ends with zeros.
static struct name abstract(int n) {
  struct name x = {{AF_UNIX, ""}, offsetof(struct sockaddr_un, sun_path) + n};
  need(!getentropy(x.a.sun_path + 1, 12));
  return x;
}

static int server(int type, struct name x) {
  int fd = socket(AF_UNIX, type | SOCK_NONBLOCK, 0);
  need(!bind(fd, (void *)&x.a, x.n) && (type == SOCK_DGRAM || !listen(fd, 4)));
  return fd;
}

static int client(int type, struct name x) {
  int fd = socket(AF_UNIX, type | SOCK_NONBLOCK, 0);
  need(!connect(fd, (void *)&x.a, x.n));
  return fd;
}

static int carries(int from, int to) {
  char c = 0;
  return write(from, "x", 1) == 1 && read(to, &c, 1) == 1 && c == 'x';
}

static int unread(int fd) {
  char c = 0;
  return recv(fd, &c, 1, MSG_PEEK | MSG_DONTWAIT) == 1 && c == 'u';
}

// A datagram socket with a client and a message. The second state has neither.
struct served {
  int server, client;
};

static int serve(struct served *s, int first, struct name x) {
  if (!first) return !close(s->client) && read(s->server, &(char){0}, 1) == 1;
  s->server = server(SOCK_DGRAM, x), s->client = client(SOCK_DGRAM, x);
  return write(s->client, "u", 1) == 1;
}

static int served(const struct served *s, int first) {
  char c;
  if (!first) return !unread(s->server);
  return unread(s->server) && read(s->server, &c, 1) == 1 && write(s->client, "u", 1) == 1 && unread(s->server);
}

static struct name relative(const char *name) {
  struct name x = {{AF_UNIX, ""}, sizeof x.a};
  strcpy(x.a.sun_path, name);
  return x;
}

static int serve_in(const char *dir, struct served *s) { return !chdir(dir) && serve(s, 1, relative("s")) && !chdir(".."); }

static int named(int fd, struct name x) {
  struct name is = {{0}, sizeof is.a};
  return !getsockname(fd, (void *)&is.a, &is.n) && !strcmp(is.a.sun_path, x.a.sun_path);
}

static int inet(int type, struct sockaddr_in *a, int shared) {
  socklen_t n = sizeof *a;
  int fd = socket(AF_INET, type, 0);
  a->sin_family = AF_INET, a->sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  need(!setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &shared, sizeof shared) && !bind(fd, (void *)a, n) && !getsockname(fd, (void *)a, &n));
  need((type & 15) == SOCK_DGRAM || !listen(fd, 16));
  return fd;
}

static int dial(int type, const struct sockaddr_in *a) {
  int fd = socket(AF_INET, type, 0);
  need(!connect(fd, (void *)a, sizeof *a));
  return fd;
}

enum { MANY = 12 }; // the kernel gives all of them to one listener once in 2048 times
static int ends[MANY][2];

static int share_port(int first) {
  static int l[2];
  struct sockaddr_in a = {0};
  for (int i = 0; first && i < 2; i++) l[i] = inet(SOCK_STREAM | SOCK_NONBLOCK, &a, 1);
  for (int i = 0; i < MANY; i++) {
    if (!first) need(!close(ends[i][0]));
    if (first) ends[i][0] = dial(SOCK_STREAM, &a);
    for (int k = 0; first && (ends[i][1] = accept(l[k % 2], 0, 0)) < 0;) k++;
  }
  return !setsockopt(l[0], SOL_SOCKET, SO_REUSEPORT, &(int){0}, sizeof(int));
}

static int all_carry(void) {
  int n = 0;
  while (n < MANY && carries(ends[n][0], ends[n][1])) n++;
  return n == MANY;
}

// flood writes what a connection with large buffers takes, and ends the stream; or it gives the
// receiver's buffer a fixed size, which is full then.
struct flooded {
  int ends[2], looked;
  long bytes;
};
static char block[1 << 20];

static int flood(struct flooded *f, int fixed) {
  struct sockaddr_in a = {0};
  int l = inet(SOCK_STREAM, &a, 0), n, from = f->ends[0] = dial(SOCK_STREAM, &a), to = f->ends[1] = accept(l, 0, 0);
  need(!setsockopt(to, SOL_SOCKET, SO_RCVLOWAT, &(int){3 << 20}, sizeof(int)) && !setsockopt(to, SOL_SOCKET, SO_RCVLOWAT, &(int){1}, sizeof(int)));
  for (int i = 0; i < 5; i++, pause_ms(2))
    while ((n = send(from, block, sizeof block, MSG_DONTWAIT)) > 0) f->bytes += n;
  return fixed ? !setsockopt(to, SOL_SOCKET, SO_RCVBUF, &(int){100000}, sizeof(int)) : !shutdown(from, SHUT_WR);
}

static int all_arrive(struct flooded *f) {
  long got = 0;
  shutdown(f->ends[0], SHUT_WR);
  for (int n; (n = read(f->ends[1], block, sizeof block)) > 0;) got += n;
  return got == f->bytes;
}

// pass sends the descriptor *fd through a socket, or with MSG_PEEK gets a copy of it.
static int pass(int through, int *fd, int peek) {
  char space[CMSG_SPACE(sizeof *fd)] __attribute__((aligned(8))) = {0};
  struct msghdr m = {.msg_iov = &(struct iovec){&(char){0}, 1}, .msg_iovlen = 1, .msg_control = space, .msg_controllen = sizeof space};
  struct cmsghdr *c = CMSG_FIRSTHDR(&m);
  *c = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof *fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
  memcpy(CMSG_DATA(c), fd, sizeof *fd);
  int n = peek ? recvmsg(through, &m, MSG_PEEK) : sendmsg(through, &m, 0);
  memcpy(fd, CMSG_DATA(c), sizeof *fd);
  return n == 1;
}

static int send_epoll(int *pair) {
  int ep = epoll_create1(0);
  need(!socketpair(AF_UNIX, SOCK_DGRAM, 0, pair) && !epoll_ctl(ep, EPOLL_CTL_ADD, pair[1], &(struct epoll_event){EPOLLIN, {.u64 = 77}}));
  return pass(pair[0], &ep, 0) && !close(ep);
}

static int epoll_waits(int *pair) {
  int ep = -1;
  struct epoll_event e;
  return pass(pair[1], &ep, 1) && epoll_wait(ep, &e, 1, 0) == 1 && e.data.u64 == 77 && !close(ep);
}

static const struct sockaddr_in far = {AF_INET, 0, {0xfe6433c6}, {0}}; // 198.51.100.254
static int away;

static int bound_away(void) {
  int fd = socket(AF_INET, SOCK_DGRAM, 0);
  return setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &(int){1}, sizeof(int)) || bind(fd, (void *)&far, sizeof far) ||
         setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &(int){0}, sizeof(int)) ? -1 : fd;
}

static int is_away(int fd) {
  struct sockaddr_in a;
  int any;
  return !getsockname(fd, (void *)&a, &(socklen_t){sizeof a}) && a.sin_addr.s_addr == far.sin_addr.s_addr &&
         !getsockopt(fd, IPPROTO_IP, IP_FREEBIND, &any, &(socklen_t){sizeof any}) && !any;
}

int main(int argc, char **argv) {
  (void)argc;
  signal(SIGPIPE, SIG_IGN);
  static int fresh[2], old[3], now, udp, listener, pair[2];
  static struct flooded ended, fixed;
  static struct served zeros, full, gone, covered, lost, left;
  struct thing things[] = {
    {"unix socket that is not connected", FN(!first || ((fresh[0] = socket(AF_UNIX, SOCK_STREAM, 0)) > 0 && (fresh[1] = socket(AF_UNIX, SOCK_SEQPACKET, 0)) > 0)),
     FN(send(fresh[0], "x", 1, 0) < 0 && errno == ENOTCONN && send(fresh[1], "x", 1, 0) < 0 && errno == ENOTCONN)},
    {"abstract name that ends with zeros", FN(serve(&zeros, first, abstract(20))), FN(served(&zeros, first))},
    {"abstract name of the full length", FN(serve(&full, first, abstract(108))), FN(served(&full, first))},
    {"name in a deleted directory", FN(first ? !mkdir("d", 0700) && serve(&gone, 1, path("/d/s")) && !unlink("d/s") && !rmdir("d") : serve(&gone, 0, path(""))),
     FN(served(&gone, first) && named(gone.server, path("/d/s")) && access("d", F_OK))},
    {"name that another socket has since", FN(({
       if (first) old[0] = server(SOCK_STREAM, path("/l")), old[1] = client(SOCK_STREAM, path("/l")), old[2] = accept(old[0], 0, 0), unlink("l"), now = server(SOCK_STREAM, path("/l"));
       first || !close(old[1]); })),
     FN(({ int c = client(SOCK_STREAM, path("/l")), a = accept(now, 0, 0), ok = carries(c, a); close(c), close(a); ok && named(old[0], path("/l")) && (!first || carries(old[1], old[2])); }))},
    {"connections of listeners that share a port", FN(share_port(first)), FN(!first || all_carry())},
    {"shutdown of udp for writing", FN(({ struct sockaddr_in a = {0}; !first || (inet(SOCK_DGRAM, &a, 0) > 0 && !shutdown(udp = dial(SOCK_DGRAM, &a), SHUT_WR)); })),
     FN(write(udp, "x", 1) < 0 && errno == EPIPE)},
    {"family of a udp socket without an address", FN(({ int fd = socket(first ? AF_INET6 : AF_INET, SOCK_DGRAM, 0); dup2(fd, 200) == 200 && !close(fd); })),
     FN(({ int is = 0; getsockopt(200, SOL_SOCKET, SO_DOMAIN, &is, &(socklen_t){sizeof is}); is == (first ? AF_INET6 : AF_INET); }))},
    {"socket that listens later", FN(({ int fd = first ? socket(AF_UNIX, SOCK_STREAM, 0) : -1;
       first ? !bind(fd, (void *)&(struct sockaddr_un){AF_UNIX, "later"}, sizeof(struct sockaddr_un)) && dup2(fd, 201) == 201 && !close(fd) : !listen(201, 1); })),
     FN(({ int is = -1; getsockopt(201, SOL_SOCKET, SO_ACCEPTCONN, &is, &(socklen_t){sizeof is}); is == !first; }))},
    {"abstract socket that listens later", FN(({ int fd = first ? socket(AF_UNIX, SOCK_STREAM, 0) : -1; struct name x = abstract(20);
       first ? !bind(fd, (void *)&x.a, x.n) && dup2(fd, 202) == 202 && !close(fd) : !listen(202, 1); })),
     FN(({ int is = -1; getsockopt(202, SOL_SOCKET, SO_ACCEPTCONN, &is, &(socklen_t){sizeof is}); is == !first; }))},
    {"close-on-exec of a TCP socket", FN((!first || (listener = inet(SOCK_STREAM, &(struct sockaddr_in){0}, 0)) > 0) && !fcntl(listener, F_SETFD, first)),
     FN(fcntl(listener, F_GETFD) == first)},
    {"epoll set on its way through a socket", FN(!first || send_epoll(pair)), FN(epoll_waits(pair))},
    {"end of a stream behind full buffers", FN(first ? flood(&ended, 0) : all_arrive(&ended)), FN(!first || !ended.looked++ || all_arrive(&ended))},
    {"full buffer of a fixed size", FN(first ? flood(&fixed, 1) : all_arrive(&fixed)), FN(!first || !fixed.looked++ || all_arrive(&fixed))},
    {"udp address that the host does not have", FN(first ? (away = bound_away()) > 0 : !close(away)), FN(is_away(away) == first)},
    {"name under another file", FN(!geteuid() && serve(&covered, first, path("/c")) && (!first || (!unlink("c") && !mkfifo("c", 0600)))),
     FN(served(&covered, first) && named(covered.server, path("/c")) && ({ struct stat st; !stat("c", &st) && S_ISFIFO(st.st_mode); }))},
    {"relative name that was deleted", FN(!geteuid() && serve(&lost, first, relative("lost")) && (!first || !unlink("lost"))),
     FN(served(&lost, first) && named(lost.server, relative("lost")) && access("lost", F_OK))},
    {"relative name in another directory", FN(!geteuid() && (first ? !mkdir("e", 0700) && serve_in("e", &left) : serve(&left, 0, path("")) && !close(left.server))),
     FN(!first || (served(&left, 1) && named(left.server, relative("s")) && access("s", F_OK) && !close(client(SOCK_DGRAM, path("/e/s")))))},
    {"file in the place of a name", FN(geteuid() && server(SOCK_DGRAM, path("/f")) > 0 && !unlink("f") && !mkfifo("f", 0600)), FN(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
