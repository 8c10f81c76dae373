// Contexts of asynchronous input and output: io_setup(2), io_submit(2).
#include "things.h"
#include <linux/aio_abi.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/wait.h>

static int data; // a file that holds "0123456789"

static int setup(aio_context_t *c, int n) { return !syscall(SYS_io_setup, n, c); }
static int destroy(aio_context_t c) { return !syscall(SYS_io_destroy, c); }
static int submit(aio_context_t c, struct iocb *r) { return syscall(SYS_io_submit, c, 1, &r) == 1; }
static long fetch(aio_context_t c, int least, struct io_event *e) { return syscall(SYS_io_getevents, c, least, 1, e, 0); }

static struct iocb request;
static char bytes[8];

// reads submits the reads with the marks from to to-1, and leaves their events in the ring.
static int reads(aio_context_t c, int from, int to) {
  for (int mark = from; mark < to; mark++) {
    request = (struct iocb){.aio_data = mark, .aio_fildes = data, .aio_buf = (uintptr_t)bytes, .aio_nbytes = 1 + mark % 8};
    if (!submit(c, &request)) return 0;
  }
  return 1;
}

// fetches tells whether the ring holds the events of those reads and no others.
static int fetches(aio_context_t c, int from, int to) {
  struct io_event e;
  for (int mark = from; mark < to; mark++)
    if (fetch(c, 0, &e) != 1 || (int)e.data != mark || e.obj != (uintptr_t)&request || e.res != 1 + mark % 8) return 0;
  return fetch(c, 0, &e) == 0;
}

static int works(aio_context_t c) { return reads(c, 5, 7) && fetches(c, 5, 7); }

// The ring as libaio reads it: slots, head and tail are its words 1 to 3.
static int word(aio_context_t c, int i) { return ((volatile unsigned *)c)[i]; }

// wrapped leaves ten events that begin three slots before the end of the ring.
static int wrapped(aio_context_t *c) {
  if (!setup(c, 100)) return 0;
  while (word(*c, 2) != word(*c, 1) - 3) need(reads(*c, 0, 1) && fetches(*c, 0, 1));
  return reads(*c, 0, 10);
}

// everywhere uses a context on every processor, each of which keeps some of its free slots.
static int everywhere(aio_context_t c) {
  cpu_set_t all, one;
  need(!sched_getaffinity(0, sizeof all, &all));
  for (int cpu = 0; cpu < CPU_SETSIZE; cpu++) {
    CPU_ZERO(&one);
    CPU_SET(cpu, &one);
    if (CPU_ISSET(cpu, &all)) need(!sched_setaffinity(0, sizeof one, &one) && works(c));
  }
  return !sched_setaffinity(0, sizeof all, &all);
}

static int processors(void) {
  cpu_set_t all;
  return sched_getaffinity(0, sizeof all, &all) ? -1 : CPU_COUNT(&all);
}

static int rings(pid_t pid) {
  char line[256];
  int n = 0;
  sprintf(line, "/proc/%d/maps", pid);
  FILE *maps = fopen(line, "r");
  while (fgets(line, sizeof line, maps)) n += !!strstr(line, "/[aio]");
  fclose(maps);
  return n;
}

static pid_t idle_child(void) { // newer kernels give it no ring
  pid_t pid = fork();
  while (!pid) prctl(PR_SET_PDEATHSIG, SIGKILL), pause();
  return pid;
}

static int child_without_ring(void) { // one that has the ring would prevent the checkpoint
  pid_t pid = idle_child();
  if (!rings(pid)) return 1;
  kill(pid, SIGKILL), waitpid(pid, 0, 0);
  return 0;
}

static int polls(aio_context_t c, int fd) {
  static struct iocb r;
  r = (struct iocb){.aio_data = 77, .aio_lio_opcode = IOCB_CMD_POLL, .aio_fildes = fd, .aio_buf = POLLIN};
  return submit(c, &r);
}

static int answers(aio_context_t c, int fd) { // the poll of an eventfd
  struct io_event e;
  return !eventfd_write(fd, 1) && fetch(c, 1, &e) == 1 && e.data == 77;
}

static int can_poll(aio_context_t c) { // RHEL 8 cannot
  int fd = eventfd(0, 0), can = polls(c, fd) && answers(c, fd);
  return !close(fd) && can;
}

// busy has a request in flight at nearly every moment, and counts its completions by an eventfd.
static aio_context_t busy_context;
static volatile int busy_ends, busy_wrong;

static void *busy(void *arg) {
  int timer = timerfd_create(CLOCK_MONOTONIC, 0), told = eventfd(0, 0);
  for (uint64_t mark = 0, n; !busy_ends; mark++) {
    struct iocb r = {.aio_data = mark, .aio_lio_opcode = IOCB_CMD_POLL, .aio_fildes = timer, .aio_buf = POLLIN, .aio_flags = IOCB_FLAG_RESFD, .aio_resfd = told};
    struct io_event e;
    need(!timerfd_settime(timer, 0, &(struct itimerspec){.it_value.tv_nsec = 30000000}, 0) && submit(busy_context, &r));
    if (eventfd_read(told, &n) || n != 1 || fetch(busy_context, 0, &e) != 1 || e.data != mark) busy_wrong = 1;
  }
  return arg;
}

int main(int argc, char **argv) {
  (void)argc;
  static aio_context_t plain, events, large, closed, later, since, stays, parents;
  static int never, cpus, held, checks;
  static pthread_t worker;
  need((data = open("data", O_RDWR | O_CREAT, 0600)) >= 0 && write(data, "0123456789", 10) == 10);
  never = eventfd(0, 0), cpus = processors();
  struct thing things[] = {
    {"io_setup", FN(first ? setup(&plain, 1) : reads(plain, 0, 3)), FN(!first || works(plain))},
    {"events that were not fetched", FN(first ? wrapped(&events) : fetches(events, 0, 10)),
     FN(!first || (word(events, 2) == word(events, 1) - 3 && word(events, 3) == 7 && (!held++ || (fetches(events, 0, 10) && works(events)))))},
    {"context of many processors", FN((!first || setup(&large, 1500)) && everywhere(large)), FN(works(large) && processors() == cpus)},
    {"context that is destroyed later", FN(first ? setup(&closed, 8) : destroy(closed)), FN(works(closed) == first)},
    {"context that is made later", FN(first || setup(&later, 8)), FN(rings(getpid()) == !first), ALONE},
    {"request that completes meanwhile", FN(!first || (setup(&busy_context, 4) && can_poll(busy_context) && !pthread_create(&worker, 0, busy, 0))),
     FN(!first || !checks++ || (busy_ends = 1, !pthread_join(worker, 0) && !busy_wrong))},
    {"context of a parent", FN(!first || (setup(&parents, 8) && child_without_ring())), FN(works(parents)), ALONE},
    {"request that is submitted later", FN(first ? setup(&since, 8) && can_poll(since) : polls(since, never)), FN(!first || (!eventfd_write(never, 1) && !eventfd_read(never, &(eventfd_t){0}) && works(since))), ALONE},
    {"request that stays in flight", FN(setup(&stays, 8) && reads(stays, 0, 3) && polls(stays, never)), FN(!held++ || (fetches(stays, 0, 3) && answers(stays, never))), ALONE},
    {"inherited ring", FN(setup(&parents, 8) && rings(idle_child())), FN(works(parents)), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
