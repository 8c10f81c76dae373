// placed FILE: has memory of several kinds on several NUMA nodes. Whenever FILE has a new word, it prints how many
// per cent of each kind are where they belong. "end" ends it.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PAGE = 4096, HUGE = 2 << 20, SIZE = 4 * HUGE, PAGES = SIZE / PAGE, NODES = 4 };
enum { PREFERRED = 1, BIND = 2, INTERLEAVE = 3, OF_ADDRESS = 2 };
// Threads touch their parts of the kinds before OWN first.
enum { THREADS, ZEROES, HUGES, ANON, MEMFD, SYSV, OWN, BOUND, MBIND, INTERLEAVED, SPARSE, KINDS };
static const char *names[] = {"threads", "zeroes", "huge-threads", "shared", "memfd", "sysv", "own", "bind", "mbind", "interleave"};

static char *at[KINDS];
static int threads, cpus[NODES], homes[NODES], bound;
static pthread_barrier_t turn;

static int node_here(void) {
  unsigned cpu, node;
  getcpu(&cpu, &node);
  return node;
}

// The first node of this thread's policy, or of that at p; -1 for none.
static int node_of_policy(void *p) {
  unsigned long mask[16] = {0};
  syscall(SYS_get_mempolicy, 0, mask, 1024, p, p ? OF_ADDRESS : 0);
  return __builtin_ffsl(mask[0]) - 1;
}

// Parts do not end where huge pages would, except in those.
static long border(int kind, int thread) {
  return thread == 0 ? 0 : thread == threads ? PAGES : (long)PAGES * thread / threads - (kind == HUGES ? 0 : 37);
}

static void *work(void *number) {
  long t = (long)number;
  cpu_set_t one = {0};
  CPU_SET(cpus[t], &one);
  sched_setaffinity(0, sizeof one, &one);
  for (int k = 0; k < OWN; k++) memset(at[k] + border(k, t) * PAGE, k != ZEROES, (border(k, t + 1) - border(k, t)) * PAGE);
  if (t == 0) {
    unsigned long next = 1UL << (node_here() + 1) % NODES;
    syscall(SYS_set_mempolicy, BIND, &next, 64);
    memset(at[BOUND], 1, SIZE);
  }
  for (;;) {
    homes[t] = node_here();
    if (t == 0) bound = node_of_policy(0);
    pthread_barrier_wait(&turn); // the answers are there
    pthread_barrier_wait(&turn); // they are wanted again
  }
  return 0;
}

// The kilobytes that smaps gives for the mapping at p.
static long kilobytes(char *p, const char *field) {
  char line[256];
  unsigned long start, end;
  long kb = -1, in = 0;
  FILE *f = fopen("/proc/self/smaps", "r");
  while (fgets(line, sizeof line, f))
    if (sscanf(line, "%lx-%lx ", &start, &end) == 2) in = start == (unsigned long)p;
    else if (in && !strncmp(line, field, strlen(field))) kb = atol(line + strlen(field));
  fclose(f);
  return kb;
}

static int percent_placed(int kind, int own) {
  static void *pages[PAGES];
  static int nodes[PAGES];
  int right = 0, want = kind == OWN ? own : kind == BOUND ? bound : node_of_policy(at[kind]);
  for (int i = 0; i < PAGES; i++) {
    pages[i] = at[kind] + (long)i * PAGE;
    if (*(volatile char *)pages[i] != (kind != ZEROES)) return -1;
  }
  syscall(SYS_move_pages, 0, PAGES, pages, 0, nodes, 0);
  for (int i = 0, t = 0; i < PAGES; i++) {
    if (kind < OWN) want = homes[t += i == border(kind, t + 1)];
    int differs = nodes[i] >= 0 && want >= 0;
    for (int k = 1; k < NODES; k++) differs &= nodes[i] != nodes[(i + k) % PAGES];
    right += kind == INTERLEAVED ? differs : want >= 0 && nodes[i] == want;
  }
  return 100 * right / PAGES;
}

static void report(const char *word) {
  int own = node_here();
  pthread_barrier_wait(&turn);
  pthread_barrier_wait(&turn);
  printf("%s rank %s node %d:", word, getenv("PMI_RANK") ? getenv("PMI_RANK") : "0", own);
  for (int k = 0; k < SPARSE; k++) printf(" %s %d", names[k], percent_placed(k, own));
  printf(" in-huge-pages %ld", kilobytes(at[HUGES], "AnonHugePages:") * 100 / (SIZE / 1024));
  printf(" still-sparse %ld\n", 100 - kilobytes(at[SPARSE], "Rss:") * 100 / (SIZE / 1024));
  fflush(stdout);
}

static void allocate(void) {
  int fd = memfd_create("placed", 0), id = shmget(IPC_PRIVATE, SIZE, 0600);
  if (ftruncate(fd, SIZE)) exit(1);
  for (long k = 0; k < KINDS; k++) {
    char *p = (char *)0x300000000000 + 2 * k * SIZE;
    int flags = k == MEMFD ? MAP_SHARED : MAP_ANONYMOUS | (k == ANON ? MAP_SHARED : MAP_PRIVATE);
    at[k] = k == SYSV ? shmat(id, p, 0) : mmap(p, SIZE, PROT_READ | PROT_WRITE, flags | MAP_FIXED, k == MEMFD ? fd : -1, 0);
    if (at[k] != p) exit(1);
    if (k != HUGES && k != SPARSE && k != OWN && k != SYSV) madvise(p, SIZE, MADV_NOHUGEPAGE);
  }
  unsigned long far = 1UL << (node_here() + 2) % NODES, all = (1UL << NODES) - 1;
  syscall(SYS_mbind, at[MBIND], SIZE, PREFERRED, &far, 64, 0);
  syscall(SYS_mbind, at[INTERLEAVED], SIZE, INTERLEAVE, &all, 64, 0);
  prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0);
  for (long i = 0; i < SIZE; i += HUGE) at[SPARSE][i] = 1;
  prctl(PR_SET_THP_DISABLE, 0, 0, 0, 0);
  memset(at[MBIND], 1, SIZE);
  memset(at[INTERLEAVED], 1, SIZE);
}

int main(int argc, char **argv) {
  cpu_set_t all, last = {0};
  pthread_t thread;
  sched_getaffinity(0, sizeof all, &all);
  for (int cpu = 0; cpu < NODES; cpu++)
    if (CPU_ISSET(cpu, &all)) cpus[threads++] = cpu;
  allocate();
  pthread_barrier_init(&turn, 0, threads + 1);
  for (long t = 0; t < threads; t++) pthread_create(&thread, 0, work, (void *)t);
  pthread_barrier_wait(&turn);
  CPU_SET(cpus[threads - 1], &last); // it stays there, although it need not
  sched_setaffinity(0, sizeof last, &last);
  memset(at[OWN], 1, SIZE);
  sched_setaffinity(0, sizeof all, &all);
  for (char seen[32] = ""; argc == 2 && strcmp(seen, "end"); usleep(100000)) {
    char word[32] = "";
    FILE *f = fopen(argv[1], "r");
    int fresh = fscanf(f, "%31s", word) == 1 && strcmp(word, seen);
    fclose(f);
    if (fresh && strcmp(strcpy(seen, word), "end")) report(word);
  }
}
