// The whole library, as MPI and lampause use it, over the wires that the environment chooses.
#include <dirent.h>
#include <lampause.h>
#include <netinet/tcp.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/wait.h>

#include "base/settings.h"
#include "ofi/ofi.h"
#include "test/test.h"
#include "wire/socket.h"

enum { THREADS = 3, CROWD = 12, ROUNDS = 60, LONG = 300 * KILOBYTE, LIMIT_MS = 120 * 1000 };

struct rank {
  struct fid_ep *endpoint;
  struct fid_cq *queue;
  struct name name;
  fi_addr_t address;
};

static struct fi_info *info;
static struct fid_domain *domain;
static struct fid_av *vector;
static struct rank ranks[2];
static bool has_directory;  // for LAM_FABRIC=ofi, the caller runs the real supervisor
static atomic_uint incarnation = 5, exchanges;

static void *supervise(void *listener) {
  for (;;) {
    char line[512] = "";
    const int fd = accept(*(int *)listener, NULL, NULL);
    if (read(fd, line, sizeof line - 1) > 0 && strcmp(line, "incarnation\n") == 0) {
      (void)snprintf(line, sizeof line, "%u\n", incarnation);
      send(fd, line, strlen(line), MSG_NOSIGNAL);
    } else {
      dprintf(STDOUT_FILENO, "%s", line);
    }
    close(fd);
  }
  return NULL;
}

static void start_supervisor(void) {
  static int listener;
  char name[64];
  (void)snprintf(name, sizeof name, "@fabric-test-%lx", random_number());
  CHECK(setenv("LAM_FABRIC_POD", name, 1) == 0 && setenv("LAMPAUSE", name, 1) == 0);
  CHECK(setenv("LAM_FABRIC_ADDRESS", "127.0.0.1", 1) == 0);
  const struct address address = address_abstract(name + 1);
  listener = socket_listen(&address);
  pthread_t thread;
  CHECK(fcntl(listener, F_SETFL, 0) == 0 && pthread_create(&thread, NULL, supervise, &listener) == 0);
}

// order does what lampause does to the page of lampause.h.
static void order(uint32_t event) {
  struct lampause_page_ *page = lampause_state_.page;
  const uint32_t next = (LAMPAUSE_LOAD_(page->order) / 8 + 1) * 8 + event;
  LAMPAUSE_STORE_(page->order, next);
  lampause_wake_(&page->order);
  while (LAMPAUSE_LOAD_(page->done) != next) usleep(100);
}

// lock_page shows the library that lampause lives, however long a checkpoint takes.
static void lock_page(void) {
  char path[64];
  (void)snprintf(path, sizeof path, "/proc/self/fd/%u", lampause_state_.page->fd);
  CHECK(fcntl(open(path, O_RDWR), F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK}) == 0);
}

static void open_rank(struct rank *rank) {
  size_t size = sizeof rank->name;
  CHECK(fi_cq_open(domain, &(struct fi_cq_attr){.format = FI_CQ_FORMAT_TAGGED}, &rank->queue, NULL) == 0);
  CHECK(fi_endpoint(domain, info, &rank->endpoint, NULL) == 0 && fi_enable(rank->endpoint) == -FI_ENOAV);
  CHECK(fi_ep_bind(rank->endpoint, &rank->queue->fid, FI_TRANSMIT | FI_RECV) == 0);
  CHECK(fi_ep_bind(rank->endpoint, &vector->fid, 0) == 0 && fi_enable(rank->endpoint) == 0);
  CHECK(fi_getname(&rank->endpoint->fid, &rank->name, &size) == 0);
  CHECK(fi_av_insert(vector, &rank->name, 1, &rank->address, 0, NULL) == 1);
}

// await reads completions, also those of other threads, until a flag is set. Contexts are such flags.
static void await(const struct rank *rank, atomic_bool *done) {
  for (const uint64_t began = clock_now(); !atomic_exchange(done, false);) {
    struct fi_cq_tagged_entry entry;
    const ssize_t count = fi_cq_read(rank->queue, &entry, 1);
    CHECK((count == 1 || count == -FI_EAGAIN) && !expired(began, LIMIT_MS));
    if (count == 1) *(atomic_bool *)entry.op_context = true;
  }
}

static void *exchange(void *unused) {
  const uint64_t tag = random_number();
  for (size_t round = 0; round < ROUNDS; round++, exchanges++) {
    const struct rank *from = &ranks[round % 2];
    const struct rank *to = &ranks[round / 2 % 2];
    const size_t size = round % 5 == 0 ? LONG : round * round * 7;
    char *out = pattern(tag + round, size);
    char *in = pattern(0, size);
    atomic_bool sent = false;
    atomic_bool received = false;
    CHECK(fi_tsend(from->endpoint, out, size, NULL, to->address, tag, &sent) == 0);
    CHECK(fi_trecv(to->endpoint, in, size, NULL, from->address, tag, 0, &received) == 0);
    await(from, &sent);
    free(out);
    await(to, &received);
    CHECK(has_pattern(in, tag + round, size));
    free(in);
  }
  return unused;
}

static bool file_has(const char *path, const char *text) {
  FILE *file = fopen(path, "r");
  CHECK(file != NULL);
  bool found = false;
  for (char line[512]; !found && fgets(line, sizeof line, file);) found = strstr(line, text);
  CHECK(fclose(file) == 0);
  return found;
}

// is_leaked_by_site: the provider tcp of libfabric 1.17 forgets a connection whose handshake was under way.
static bool is_leaked_by_site(int fd) {
  struct tcp_info state;
  socklen_t size = sizeof state;
  return has_directory && getsockopt(fd, IPPROTO_TCP, TCP_INFO, &state, &size) == 0 &&
         (state.tcpi_state == TCP_CLOSE || state.tcpi_state == TCP_CLOSE_WAIT);
}

static int descriptors(void) {
  DIR *directory = opendir("/proc/self/fd");
  CHECK(directory != NULL);
  int count = 0;
  for (const struct dirent *entry; (entry = readdir(directory));)
    count += !is_leaked_by_site((int)strtol(entry->d_name, NULL, 10));
  closedir(directory);
  return count;
}

static int own_descriptors;  // of the test, and of the page

static void check_closed(int reservations) {
  for (const uint64_t began = clock_now(); descriptors() != own_descriptors + reservations; usleep(100)) {
    CHECK(!expired(began, LIMIT_MS));  // the supervisor may still be closing a request
  }
  CHECK(!file_has("/proc/self/maps", "fabric-rings") && !file_has("/proc/self/maps", "infiniband"));
  CHECK(file_has("/proc/self/status", "VmPin:\t       0 kB"));
}

static void threads_and_checkpoints(void) {
  pthread_t threads[THREADS];
  for (int i = 0; i < THREADS; i++) CHECK(pthread_create(&threads[i], NULL, exchange, NULL) == 0);
  for (unsigned goal = 0; goal <= THREADS * ROUNDS; goal += 10) {
    while (exchanges < goal) usleep(100);
    order(LAMPAUSE_BEFORE);
    check_closed(COUNT(ranks));
    order(LAMPAUSE_CONTINUE);
  }
  for (int i = 0; i < THREADS; i++) CHECK(pthread_join(threads[i], NULL) == 0);
}

static void progress_without_calls(void) {
  static _Atomic uint64_t word;
  struct fid_mr *region = NULL;
  struct fid_mr *second = NULL;
  atomic_bool done = false;
  CHECK(fi_mr_reg(domain, &word, sizeof word, FI_REMOTE_WRITE, 0, 9, 0, &region, NULL) == 0);
  CHECK(fi_mr_reg(domain, &word, sizeof word, FI_REMOTE_WRITE, 0, 9, 0, &second, NULL) == -FI_ENOKEY);
  order(LAMPAUSE_BEFORE);
  CHECK(fi_atomic(ranks[0].endpoint, &(uint64_t){3}, 1, NULL, ranks[1].address, 0, 9, FI_UINT64, FI_SUM, &done) == 0);
  CHECK(word == 0);
  order(LAMPAUSE_RESTART);
  for (const uint64_t began = clock_now(); word != 3; usleep(1000)) CHECK(!expired(began, LIMIT_MS));
  await(&ranks[0], &done);
  CHECK(fi_close(&region->fid) == 0);
}

static void child_holds_nothing(void) {
  const pid_t child = fork();
  if (child == 0) _exit(descriptors() > own_descriptors);
  int status = -1;
  CHECK(waitpid(child, &status, 0) == child && status == 0);
  exchange(NULL);
}

// answered calls rank 0 as a stranger, with a message behind the greeting.
static bool answered(uint64_t to, uint64_t of_incarnation, uint16_t version) {
  const struct address address = address_of(&ranks[0].name, false);
  struct {
    struct greeting greeting;
    struct frame message, bye;
  } call = {{.from = {.id = random_number(), .version = version}, .to = to, .incarnation = of_incarnation},
            {.type = FRAME_EAGER, .flags = FLAG_TAGGED, .number = 1, .message = {.tag = 77}},
            {.type = FRAME_BYE}};
  const int fd = socket(AF_INET, SOCK_STREAM, 0);
  CHECK(connect(fd, &address.any, address.size) == 0 && write(fd, &call, sizeof call) == sizeof call);
  shutdown(fd, SHUT_WR);
  while (read(fd, &call, sizeof call) > 0) continue;
  close(fd);
  struct fi_cq_err_entry entry = {0};
  CHECK(fi_trecvmsg(ranks[0].endpoint, &(struct fi_msg_tagged){.addr = FI_ADDR_UNSPEC, .tag = 77},
                    FI_PEEK | FI_DISCARD) == 0);
  if (fi_cq_read(ranks[0].queue, &entry, 1) == 1) return true;
  CHECK(fi_cq_readerr(ranks[0].queue, &entry, 0) == 1 && entry.err == FI_ENOMSG);
  return false;
}

static void strangers(void) {
  const uint64_t id = ranks[0].name.id;
  CHECK(answered(id, 5, PROTOCOL_VERSION));
  CHECK(!answered(id + 1, 5, PROTOCOL_VERSION) && !answered(id, 5, PROTOCOL_VERSION + 1));
  CHECK(!answered(id, 6, PROTOCOL_VERSION));
  order(LAMPAUSE_BEFORE);
  incarnation = 6;
  order(LAMPAUSE_ROLLBACK);
  CHECK(!answered(id, 5, PROTOCOL_VERSION) && answered(id, 6, PROTOCOL_VERSION));
}

// All call each other at once, with more links than the soft limit has descriptors.
static void crowd(void) {
  struct rank all[CROWD];
  struct rlimit limit;
  for (size_t i = 0; i < CROWD; i++) open_rank(&all[i]);
  CHECK(getrlimit(RLIMIT_NOFILE, &limit) == 0);
  limit.rlim_cur = (rlim_t)descriptors() + CROWD;
  CHECK(setrlimit(RLIMIT_NOFILE, &limit) == 0);
  order(LAMPAUSE_BEFORE);
  for (size_t i = 0; i / CROWD < CROWD; i++)
    CHECK(fi_inject(all[i / CROWD].endpoint, &i, sizeof i, all[i % CROWD].address) == 0);
  order(LAMPAUSE_CONTINUE);
  for (size_t i = 0, got = 1; i / CROWD < CROWD; i++) {
    atomic_bool done = false;
    CHECK(fi_recv(all[i % CROWD].endpoint, &got, sizeof got, NULL, all[i / CROWD].address, &done) == 0);
    await(&all[i % CROWD], &done);
    CHECK(got == i);
  }
  for (size_t i = 0; i < CROWD; i++) CHECK(fi_close(&all[i].endpoint->fid) == 0 && fi_close(&all[i].queue->fid) == 0);
}

static void closing_delivers(void) {
  char text[5] = "";
  atomic_bool done = false;
  runtime_reconnect();
  CHECK(fi_inject(ranks[0].endpoint, "last", sizeof text, 99) == -FI_EINVAL);
  CHECK(fi_inject(ranks[0].endpoint, "last", sizeof text, ranks[1].address) == 0);
  CHECK(fi_close(&ranks[0].queue->fid) == -FI_EBUSY && fi_close(&ranks[0].endpoint->fid) == 0);
  CHECK(fi_recv(ranks[1].endpoint, text, sizeof text, NULL, FI_ADDR_UNSPEC, &done) == 0);
  await(&ranks[1], &done);
  CHECK(strcmp(text, "last") == 0 && fi_close(&ranks[1].endpoint->fid) == 0);
  check_closed(0);
}

int main(void) {
  struct fid_fabric *fabric = NULL;
  has_directory = getenv("LAM_FABRIC_POD");
  if (!has_directory) start_supervisor();
  own_descriptors = descriptors() + 2;
  if (fi_getinfo(fi_version(), NULL, NULL, 0, &(struct fi_info){.caps = FI_HMEM}, &info) != -FI_ENODATA) return 1;
  CHECK(fi_getinfo(fi_version(), NULL, NULL, 0, NULL, &info) == 0 && fi_fabric(info->fabric_attr, &fabric, NULL) == 0);
  CHECK(fi_domain(fabric, info, &domain, NULL) == 0 && fi_av_open(domain, &(struct fi_av_attr){0}, &vector, NULL) == 0);
  for (size_t i = 0; i < COUNT(ranks); i++) open_rank(&ranks[i]);
  lock_page();
  RUN(threads_and_checkpoints);
  RUN(progress_without_calls);
  if (!has_directory) RUN(child_holds_nothing);  // it keeps the sockets of the site's provider
  if (!has_directory) RUN(strangers);
  RUN(crowd);
  RUN(closing_delivers);
  struct fid *const rest[] = {&ranks[0].queue->fid, &ranks[1].queue->fid, &vector->fid, &domain->fid, &fabric->fid};
  for (size_t i = 0; i < COUNT(rest); i++) CHECK(fi_close(rest[i]) == 0);
  fi_freeinfo(info);
  return 0;
}
