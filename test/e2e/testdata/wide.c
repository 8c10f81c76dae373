// wide HOST PROCESSES CONNECTIONS GATE...: two tasks fork PROCESSES each. Every process of task 1 makes CONNECTIONS to one
// of task 0, which runs on HOST. At each gate all connections have unread bytes both ways, which are checked once the gate's
// file exists. The first three instead stay full until the end: with an open sender, one that has shut down, and a closed one.
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#define CHECK(x) ((x) ? (void)0 : (fprintf(stderr, "line %d: %s: %m\n", __LINE__, #x), exit(1)))
enum { FULL = 3, BLOCK = 251 * 64 };
static int task;

static void put(int fd, long v) { CHECK(write(fd, &v, sizeof v) == sizeof v); }

static long get(int fd) {
  long v;
  CHECK(recv(fd, &v, sizeof v, MSG_WAITALL) == sizeof v);
  return v;
}

static void connect_all(int *fds, int count, struct sockaddr_in at) {
  int listener = socket(AF_INET, SOCK_STREAM, 0), size = 100000;
  if (task == 0) CHECK(!bind(listener, (void *)&at, sizeof at) && !listen(listener, 1024));
  for (int i = 0; i < count; i++) {
    int fd;
    if (task == 0) {
      CHECK((fd = accept(listener, 0, 0)) >= 0);
      fds[get(fd)] = fd;
      continue;
    }
    while (connect(fd = socket(AF_INET, SOCK_STREAM, 0), (void *)&at, sizeof at)) {
      CHECK(errno == ECONNREFUSED && !close(fd));
      usleep(100000);
    }
    put(fds[i] = fd, i);
  }
  CHECK(!setsockopt(fds[1], SOL_SOCKET, SO_RCVBUF, &size, sizeof size));
}

static long fill(int fd) {
  static unsigned char block[BLOCK + 251];
  for (size_t i = 0; i < sizeof block; i++) block[i] = i % 251;
  long sent = 0;
  for (long n; (n = send(fd, block + sent % 251, BLOCK, MSG_DONTWAIT)) > 0;) sent += n;
  CHECK(errno == EAGAIN);
  return sent;
}

static long drain(int fd) {
  unsigned char block[BLOCK];
  long got = 0, n;
  while ((n = read(fd, block, sizeof block)) > 0)
    for (long i = 0; i < n; i++) CHECK(block[i] == got++ % 251);
  CHECK(n == 0);
  return got;
}

static void work(int me, int count, struct in_addr host, char **gates, int parent) {
  int *fds = calloc(count, sizeof *fds);
  long sent[FULL] = {0};
  connect_all(fds, count, (struct sockaddr_in){AF_INET, htons(15000 + me), host});
  if (task == 1) {
    for (int i = 0; i < FULL; i++) sent[i] = fill(fds[i]);
    CHECK(!shutdown(fds[1], SHUT_WR) && !close(fds[2]));
  }
  for (long g = 0; gates[g]; g++) {
    for (long i = FULL; i < count; i++) put(fds[i], g << 48 | i << 16 | me << 1 | task);
    char last;
    CHECK(recv(fds[count - 1], &last, 1, MSG_PEEK) == 1);
    put(parent, g);
    while (access(gates[g], F_OK)) usleep(200000);
    for (long i = FULL; i < count; i++) CHECK(get(fds[i]) == (g << 48 | i << 16 | me << 1 | !task));
  }
  if (task == 1) CHECK(!shutdown(fds[0], SHUT_WR));
  for (int i = 0; i < FULL; i++) {
    if (task == 1) put(fds[FULL], sent[i]);
    else CHECK(drain(fds[i]) == get(fds[FULL]));
  }
  exit(0);
}

int main(int argc, char **argv) {
  int processes = atoi(argv[2]), line[2], status;
  struct rlimit files;
  struct hostent *host = gethostbyname(argv[1]);
  task = atoi(getenv("SLURM_PROCID"));
  CHECK(host && !socketpair(AF_UNIX, SOCK_STREAM, 0, line) && !getrlimit(RLIMIT_NOFILE, &files));
  files.rlim_cur = files.rlim_max;
  CHECK(!setrlimit(RLIMIT_NOFILE, &files));
  for (int me = 0; me < processes; me++)
    if (!fork()) work(me, atoi(argv[3]), *(struct in_addr *)host->h_addr, argv + 4, line[1]);
  close(line[1]);
  for (int g = 4; g < argc; g++) {
    for (int i = 0; i < processes; i++) get(line[0]);
    if (task == 0) dprintf(1, "at %s, limit %ld\n", argv[g], (long)files.rlim_max);
  }
  while (wait(&status) > 0) CHECK(status == 0);
  return 0;
}
