// Threads in blocking calls that are half done, while the first thread serves the other ends bit by
// bit. Each call must return its full count, keep its registers, and move every byte once.
// With an argument, a byte of input starts each step; "trap" also leaves a SIGTRAP pending.
#include "fixture.h"
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <termios.h>

enum { SIZE = 400000, STEPS = 40, PIECE = 7001, PIECES = SIZE / PIECE + 1 };
enum { PIPE, UNIX, TCP, TTY, DGRAM };

static char data[SIZE];
static struct transfer {
  int nr, over, flags, fd[2];
  char *got;
  pthread_t thread;
} all[] = {
    {SYS_write, PIPE},   {SYS_writev, PIPE}, {SYS_write, UNIX},   {SYS_writev, TCP},
    {SYS_sendto, TCP},   {SYS_write, TTY},   {SYS_sendmsg, UNIX}, {SYS_sendfile, UNIX},
    {SYS_recvfrom, TCP, MSG_WAITALL}, {SYS_recvmsg, UNIX, MSG_WAITALL},
    {SYS_splice, UNIX},  {SYS_sendmmsg, DGRAM},
};
#define EACH for (struct transfer *t = all; t < all + sizeof all / sizeof *all; t++)

static void whole(long nr, long a, long b, long c, long d) {
  long di = a, si = b, dx = c, e = nr == SYS_splice ? SIZE + 1 : 0, want = nr == SYS_sendmmsg ? PIECES : SIZE;
  register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = 0;
  char carry;
  __asm__ volatile("stc; syscall"
                   : "+a"(nr), "+D"(di), "+S"(si), "+d"(dx), "+r"(r10), "+r"(r8), "+r"(r9), "=@ccc"(carry)
                   :
                   : "rcx", "r11", "memory");
  need(di == a && si == b && dx == c && r10 == d && r8 == e && !r9 && carry);
  need(nr == want);
}

static int file, source[2];

static void send_pieces(int fd) {
  struct iovec v[PIECES];
  struct mmsghdr m[PIECES];
  for (int i = 0; i < PIECES; i++) {
    v[i] = (struct iovec){data + i * PIECE, i < PIECES - 1 ? PIECE : SIZE % PIECE};
    m[i] = (struct mmsghdr){{.msg_iov = v + i, .msg_iovlen = 1}};
  }
  whole(SYS_sendmmsg, fd, (long)m, PIECES, 0);
  for (int i = 0; i < PIECES; i++) need(m[i].msg_len == v[i].iov_len);
}

static void *call(void *arg) {
  struct transfer *t = arg;
  char *p = t->flags ? t->got : data;
  struct iovec v[] = {{p, 65536}, {p, 0}, {p + 65536, 34465}, {p + 100001, SIZE - 100002}, {p + SIZE - 1, 1}};
  struct msghdr m = {.msg_iov = v, .msg_iovlen = 5};
  off_t at = 0;
  if (t->nr == SYS_writev) whole(t->nr, t->fd[1], (long)v, 5, 0);
  else if (t->nr == SYS_sendmsg || t->nr == SYS_recvmsg) whole(t->nr, t->fd[1], (long)&m, t->flags, 0);
  else if (t->nr == SYS_sendfile) whole(t->nr, t->fd[1], file, (long)&at, SIZE);
  else if (t->nr == SYS_splice) whole(t->nr, source[0], 0, t->fd[1], 0); // asks for more than the pipe has
  else if (t->nr == SYS_sendmmsg) send_pieces(t->fd[1]);
  else whole(t->nr, t->fd[1], (long)p, SIZE, t->flags);
  return NULL;
}

static void connect_ends(int over, int *fd) {
  int small = 16384, segment = 1400;
  if (over == PIPE) need(pipe(fd) == 0);
  if (over == UNIX) need(socketpair(AF_UNIX, SOCK_STREAM, 0, fd) == 0);
  if (over == DGRAM) need(socketpair(AF_UNIX, SOCK_DGRAM, 0, fd) == 0);
  if (over == TCP) {
    struct sockaddr_in a = {AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    socklen_t n = sizeof a;
    int l = socket(AF_INET, SOCK_STREAM, 0);
    need(!setsockopt(l, SOL_SOCKET, SO_RCVBUF, &small, sizeof small) && !setsockopt(l, IPPROTO_TCP, TCP_MAXSEG, &segment, sizeof segment));
    need(!bind(l, (void *)&a, n) && !listen(l, 1) && !getsockname(l, (void *)&a, &n));
    need(!connect(fd[1] = socket(AF_INET, SOCK_STREAM, 0), (void *)&a, n) && (fd[0] = accept(l, NULL, NULL)) >= 0);
    close(l);
  }
  if (over == TTY) {
    struct termios raw;
    need(!unlockpt(fd[0] = posix_openpt(O_RDWR | O_NOCTTY)) && !tcgetattr(fd[1] = open(ptsname(fd[0]), O_RDWR | O_NOCTTY), &raw));
    cfmakeraw(&raw);
    need(!tcsetattr(fd[1], TCSANOW, &raw));
  }
  if (over != PIPE && over != TTY) need(!setsockopt(fd[1], SOL_SOCKET, SO_SNDBUF, &small, sizeof small));
}

static void serve(long from, long to) {
  EACH for (long at = from, n; at < to; at += n)
    need((n = t->flags ? write(t->fd[0], data + at, to - at) : read(t->fd[0], t->got + at, to - at)) > 0);
}

int main(int argc, char **argv) {
  char c;
  for (unsigned i = 0; i < SIZE; i++) data[i] = i * 2654435761u >> 24;
  need(write(file = memfd_create("data", 0), data, SIZE) == SIZE);
  need(!pipe(source) && fcntl(source[1], F_SETPIPE_SZ, SIZE) >= SIZE && write(source[1], data, SIZE) == SIZE);
  EACH {
    t->got = malloc(SIZE);
    if (t->over == TCP && argc == 1) t->over = UNIX; // a restart would have to wait for the addresses
    connect_ends(t->over, t->fd);
    need(!pthread_create(&t->thread, NULL, call, t));
  }
  if (argc > 1 && !strcmp(argv[1], "trap")) need(!sigprocmask(SIG_BLOCK, &(sigset_t){{1 << (SIGTRAP - 1)}}, NULL) && !raise(SIGTRAP));
  if (argc > 1) dprintf(1, "ready\n");
  for (int s = 0; s < STEPS; s++) {
    if (argc > 1) need(read(0, &c, 1) >= 0);
    serve(s * PIECE, (s + 1) * PIECE);
    step(s);
  }
  if (argc == 1) gate();
  serve(STEPS * PIECE, SIZE);
  EACH {
    need(!pthread_join(t->thread, NULL) && !memcmp(t->got, data, SIZE));
    need(!fcntl(t->fd[0], F_SETFL, O_NONBLOCK) && read(t->fd[0], &c, 1) < 0);
  }
  printf("fine\n");
  return 0;
}
