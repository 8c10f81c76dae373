// Attributes of processes and threads: prctl(2), proc(5), sched(7).
#include "things.h"
#include <asm/ldt.h>
#include <errno.h>
#include <sched.h>
#include <signal.h>
#include <sys/io.h>
#include <sys/mman.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <sys/stat.h>
#include <time.h>

// read_int and write_int are for files of /proc/thread-self and /proc/self.
static long read_int(const char *path, int base) {
  char text[64] = {0};
  int fd = open(path, O_RDONLY);
  if (fd < 0) return -1;
  ssize_t n = read(fd, text, sizeof text - 1);
  close(fd);
  return n > 0 ? strtol(text, NULL, base) : -1;
}

static int write_int(const char *path, long v) {
  char text[32];
  int n = sprintf(text, "%ld", v), fd = open(path, O_WRONLY);
  if (fd < 0) return 0;
  ssize_t done = write(fd, text, n);
  close(fd);
  return done == n;
}

static __thread timer_t clock_of;

// put_clock makes a timer on the clock of the calling thread, as profilers do.
static int put_clock(int first) {
  struct sigevent ev = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGURG};
  struct itimerspec far = {{0, 0}, {1000, 0}};
  ev._sigev_un._tid = syscall(SYS_gettid);
  if (!first) return !timer_delete(clock_of);
  return !timer_create(CLOCK_THREAD_CPUTIME_ID, &ev, &clock_of) && !timer_settime(clock_of, 0, &far, 0);
}

// own_clock tells whether that timer goes on while this thread works.
static int own_clock(void) {
  struct itimerspec a, b;
  struct timespec t, now;
  if (timer_gettime(clock_of, &a)) return 0;
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
  do clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
  while ((now.tv_sec - t.tv_sec) * 1000000000L + now.tv_nsec - t.tv_nsec < 20000000);
  timer_gettime(clock_of, &b);
  return (a.it_value.tv_sec - b.it_value.tv_sec) * 1000000000L + a.it_value.tv_nsec - b.it_value.tv_nsec >= 10000000;
}

struct attr { // struct sched_attr of sched_setattr(2)
  uint32_t size, policy;
  uint64_t flags;
  int32_t nice;
  uint32_t priority;
  uint64_t runtime, deadline, period;
  uint32_t util_min, util_max;
};

static struct attr attr(void) {
  struct attr a = {0};
  syscall(SYS_sched_getattr, 0, &a, sizeof a, 0);
  return a;
}

static int set_attr(struct attr a) {
  a.size = sizeof a;
  return syscall(SYS_sched_setattr, 0, &a, 0) == 0;
}

static volatile char selector; // of syscall user dispatch: 0 lets calls pass
static volatile int caught;

static void on_sys(int sig) {
  selector = 0;
  caught = sig == SIGSYS;
}

static char locked[8192] __attribute__((aligned(4096)));

static int is_locked(void *p) {
  char s[200];
  int in = 0, lo = -1;
  unsigned long a, b;
  FILE *f = fopen("/proc/self/smaps", "re");
  while (fgets(s, sizeof s, f)) {
    if (sscanf(s, "%lx-%lx ", &a, &b) == 2) in = a <= (unsigned long)p && (unsigned long)p < b;
    if (in && !strncmp(s, "VmFlags", 7)) lo = strstr(s, " lo") != 0;
  }
  fclose(f);
  return lo;
}

static int locks_future(void) {
  void *p = mmap(0, 4096, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  int lo = is_locked(p);
  munmap(p, 4096);
  return lo;
}

static int landlock(void) { // no directories may be made
  uint64_t rights = 1 << 7;
  int fd = syscall(444, &rights, sizeof rights, 0);
  return fd >= 0 && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) && !syscall(446, fd, 0) && !close(fd);
}

static void *confined_thread(void *done) {
  *(volatile int *)done = landlock() ? 1 : -1;
  for (;;) pause_ms(1000);
  return 0;
}

static int landlock_thread(void) {
  static volatile int done;
  pthread_t t;
  need(!pthread_create(&t, 0, confined_thread, (void *)&done));
  while (!done) pause_ms(1);
  return done > 0;
}

static int ldt(int first) { // a segment of its own
  struct user_desc d = {.base_addr = 4096, .limit = 4096, .seg_32bit = 1, .useable = first, .seg_not_present = !first, .read_exec_only = !first};
  return !syscall(SYS_modify_ldt, 0x11, &d, sizeof d);
}


static int may_use_port(void) {
  int status;
  pid_t pid = fork();
  if (!pid) {
    outb(0, 0x80);
    _exit(0);
  }
  return waitpid(pid, &status, 0) == pid && status == 0;
}

int main(int argc, char **argv) {
  (void)argc;
  struct thing things[] = {
    {"timer of some thread's clock", FN(({ struct sigevent ev = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGURG}; timer_t t; !first || !timer_create(CLOCK_THREAD_CPUTIME_ID, &ev, &t); })), FN(1), ALONE},
    {"timer of a thread's clock", FN(put_clock(first)), FN(own_clock() == first), EACH},
    {"PR_SET_KEEPCAPS", FN(!prctl(PR_SET_KEEPCAPS, first)), FN(prctl(PR_GET_KEEPCAPS) == first), ALONE},
    {"PR_SET_CHILD_SUBREAPER", FN(!prctl(PR_SET_CHILD_SUBREAPER, first)),
     FN(({ int v = -1; prctl(PR_GET_CHILD_SUBREAPER, &v); v == first; })), ONCE},
    {"PR_SET_DUMPABLE", FN(!prctl(PR_SET_DUMPABLE, !first)), FN(prctl(PR_GET_DUMPABLE) == !first), ALONE},
    {"PR_SET_NO_NEW_PRIVS", FN(!first || !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)), FN(prctl(PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0) == 1), EACH},
    {"PR_SET_PDEATHSIG", FN(!prctl(PR_SET_PDEATHSIG, first ? 10 : 12)),
     FN(({ int v = 0; prctl(PR_GET_PDEATHSIG, &v); v == (first ? 10 : 12); })), EACH},
    {"PR_SET_NAME", FN(!prctl(PR_SET_NAME, first ? "one" : "two")),
     FN(({ char v[16]; prctl(PR_GET_NAME, v); !strcmp(v, first ? "one" : "two"); })), EACH},
    {"PR_SET_TIMERSLACK", FN(!prctl(PR_SET_TIMERSLACK, first ? 70000 : 80000)), FN(prctl(PR_GET_TIMERSLACK) == (first ? 70000 : 80000)), EACH},
    {"PR_SET_THP_DISABLE", FN(!prctl(PR_SET_THP_DISABLE, first, 0, 0, 0)), FN(prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0) == first), ONCE},
    {"PR_SET_SECUREBITS", FN(!prctl(PR_SET_SECUREBITS, (prctl(PR_GET_SECUREBITS) & ~4) | first << 2)), FN((prctl(PR_GET_SECUREBITS) >> 2 & 1) == first), EACH},
    {"PR_SET_TSC", FN(!prctl(PR_SET_TSC, first ? PR_TSC_SIGSEGV : PR_TSC_ENABLE)),
     FN(({ int v = 0; prctl(PR_GET_TSC, &v); v == (first ? PR_TSC_SIGSEGV : PR_TSC_ENABLE); })), ALONE},
    {"PR_MCE_KILL", FN(!prctl(PR_MCE_KILL, PR_MCE_KILL_SET, first, 0, 0)), FN(prctl(PR_MCE_KILL_GET, 0, 0, 0, 0) == first), EACH},
    {"PR_SET_IO_FLUSHER", FN(!prctl(57, first, 0, 0, 0)), FN(prctl(58, 0, 0, 0, 0) == first), EACH},
    {"PR_SET_MEMORY_MERGE", FN(!prctl(67, first, 0, 0, 0)), FN(prctl(68, 0, 0, 0, 0) == first), ONCE},
    {"PR_SET_MDWE", FN(!first || !prctl(65, 1, 0, 0, 0)), FN(prctl(66, 0, 0, 0, 0) == 1), ALONE},
    {"PR_SET_SPECULATION_CTRL store bypass", FN(!prctl(PR_SET_SPECULATION_CTRL, PR_SPEC_STORE_BYPASS, first ? PR_SPEC_DISABLE : PR_SPEC_ENABLE, 0, 0)),
     FN(prctl(PR_GET_SPECULATION_CTRL, PR_SPEC_STORE_BYPASS, 0, 0, 0) == (PR_SPEC_PRCTL | (first ? PR_SPEC_DISABLE : PR_SPEC_ENABLE))), EACH},
    {"PR_SET_SPECULATION_CTRL indirect branch", FN(!prctl(PR_SET_SPECULATION_CTRL, PR_SPEC_INDIRECT_BRANCH, first ? PR_SPEC_DISABLE : PR_SPEC_ENABLE, 0, 0)),
     FN(prctl(PR_GET_SPECULATION_CTRL, PR_SPEC_INDIRECT_BRANCH, 0, 0, 0) == (PR_SPEC_PRCTL | (first ? PR_SPEC_DISABLE : PR_SPEC_ENABLE))), EACH},
    {"PR_SET_SYSCALL_USER_DISPATCH", FN(!prctl(59, first, 0, 0, first ? &selector : 0)),
     FN(({ signal(SIGSYS, on_sys); caught = 0; selector = 1; syscall(SYS_getppid); selector = 0; caught == first; })), ALONE},
    {"PR_SET_PTRACER", FN(!prctl(PR_SET_PTRACER, first ? PR_SET_PTRACER_ANY : 0)), FN(1), ONCE},
    {"PR_TIMER_CREATE_RESTORE_IDS", FN(!prctl(77, first, 0, 0, 0)), FN(prctl(77, 2, 0, 0, 0) == first), ONCE},
    {"PR_FUTEX_HASH", FN(!prctl(78, 1, first ? 64 : 128, 0, 0)), FN(prctl(78, 2, 0, 0, 0) == (first ? 64 : 128)), ONCE},
    {"PR_SCHED_CORE", FN(!first || !prctl(62, 1, 0, 0, 0)), FN(({ uint64_t v = 0; prctl(62, 0, 0, 0, &v); v != 0; })), EACH},
    {"oom_score_adj", FN(write_int("/proc/self/oom_score_adj", first ? 500 : 600)), FN(read_int("/proc/self/oom_score_adj", 10) == (first ? 500 : 600)), ONCE},
    {"coredump_filter", FN(write_int("/proc/self/coredump_filter", first ? 7 : 9)), FN(read_int("/proc/self/coredump_filter", 16) == (first ? 7 : 9)), ONCE},
    {"autogroup", FN(write_int("/proc/self/autogroup", first ? 3 : 5)),
     FN(({ char s[64] = {0}; int fd = open("/proc/self/autogroup", O_RDONLY); if (read(fd, s, 60) < 0) s[0] = 0; close(fd); strstr(s, first ? "nice 3" : "nice 5") != 0; })), ALONE},
    {"loginuid", FN(write_int("/proc/self/loginuid", first ? 1500 : 1600)), FN(read_int("/proc/self/loginuid", 10) == (first ? 1500 : 1600)), ONCE},
    {"personality", FN(personality(first ? ADDR_NO_RANDOMIZE : ADDR_COMPAT_LAYOUT) != -1), FN(personality(-1) == (first ? ADDR_NO_RANDOMIZE : ADDR_COMPAT_LAYOUT)), EACH},
    {"ioprio_set", FN(!syscall(SYS_ioprio_set, 1, 0, 2 << 13 | (first ? 2 : 6))), FN(syscall(SYS_ioprio_get, 1, 0) == (2 << 13 | (first ? 2 : 6))), EACH},
    {"membarrier", FN(!first || !syscall(SYS_membarrier, 1 << 4, 0, 0)), FN(!syscall(SYS_membarrier, 1 << 3, 0, 0)), ONCE},
    {"membarrier sync-core", FN(!first || !syscall(SYS_membarrier, 1 << 6, 0, 0)), FN(!syscall(SYS_membarrier, 1 << 5, 0, 0)), ONCE},
    {"membarrier rseq", FN(!first || !syscall(SYS_membarrier, 1 << 8, 0, 0)), FN(!syscall(SYS_membarrier, 1 << 7, 0, 0)), ONCE},
    {"membarrier global-expedited", FN(!first || !syscall(SYS_membarrier, 1 << 2, 0, 0)), FN(syscall(SYS_membarrier, 1 << 9, 0, 0) & 1 << 2), ONCE},
    {"set_mempolicy", FN(({ unsigned long node = 1; !syscall(SYS_set_mempolicy, first ? 2 : 1, &node, 64); })),
     FN(({ int v = -1; syscall(SYS_get_mempolicy, &v, 0, 0, 0, 0); v == (first ? 2 : 1); })), EACH},
    {"sched policy", FN(({ struct attr a = {.policy = first ? SCHED_BATCH : SCHED_OTHER}; set_attr(a); })), FN(attr().policy == (first ? SCHED_BATCH : SCHED_OTHER)), EACH},
    {"sched policy idle", FN(({ struct attr a = {.policy = first ? SCHED_IDLE : SCHED_OTHER}; set_attr(a); })), FN(attr().policy == (first ? SCHED_IDLE : SCHED_OTHER)), ALONE},
    {"sched policy round-robin", FN(({ struct attr a = {.policy = first ? SCHED_RR : SCHED_FIFO, .priority = first ? 3 : 5}; set_attr(a); })),
     FN(attr().policy == (first ? SCHED_RR : SCHED_FIFO) && attr().priority == (first ? 3 : 5)), ALONE},
    {"sched policy deadline", FN(({ struct attr a = {.policy = first ? 6 : 0, .runtime = 5000000, .deadline = 20000000, .period = 20000000}; set_attr(a); })),
     FN(attr().policy == (first ? 6 : 0)), ALONE},
    {"sched reset-on-fork", FN(({ struct attr a = attr(); a.flags = first; set_attr(a); })), FN(attr().flags == (uint64_t)first), EACH},
    {"sched slice", FN(({ struct attr a = attr(); a.runtime = first ? 5000000 : 9000000; set_attr(a); })), FN(attr().runtime == (first ? 5000000 : 9000000)), EACH},
    {"sched uclamp", FN(({ struct attr a = attr(); a.flags = 0x20 | 0x10 | 8; a.util_min = first ? 100 : 200; set_attr(a); })), FN(attr().util_min == (first ? 100 : 200)), EACH},
    {"nice", FN(!setpriority(PRIO_PROCESS, 0, first ? 3 : 5)), FN(getpriority(PRIO_PROCESS, 0) == (first ? 3 : 5)), EACH},
    {"nice raised", FN(!setpriority(PRIO_PROCESS, 0, first ? -3 : 5)), FN(getpriority(PRIO_PROCESS, 0) == (first ? -3 : 5)), ALONE},
    {"sched_setaffinity", FN(({ cpu_set_t s; CPU_ZERO(&s); CPU_SET(!first, &s); !sched_setaffinity(0, sizeof s, &s); })),
     FN(({ cpu_set_t s; sched_getaffinity(0, sizeof s, &s); CPU_COUNT(&s) == 1 && CPU_ISSET(!first, &s); })), EACH},
    {"mlockall future", FN(!(first ? mlockall(MCL_FUTURE | 4) : munlockall())), FN(locks_future() == first), ALONE},
    {"mlockall future since", FN(first ? !mlock(locked, 4096) : !mlockall(MCL_FUTURE)), FN(is_locked(locked) && locks_future() == !first), ALONE},
    {"keyring of a session", FN(!first || (syscall(SYS_keyctl, 1, 0) != -1 && syscall(SYS_add_key, "user", "one", "1", 1, -3) != -1)), FN(syscall(SYS_keyctl, 10, -3, "user", "one", 0) > 0), ALONE},
    {"keyring of a process", FN(!first || syscall(SYS_add_key, "user", "two", "1", 1, -2) != -1), FN(syscall(SYS_keyctl, 10, -2, "user", "two", 0) > 0), ALONE},
    {"keyring of a thread", FN(!first || syscall(SYS_add_key, "user", "three", "1", 1, -1) != -1), FN(syscall(SYS_keyctl, 10, -1, "user", "three", 0) > 0), ALONE},
    {"landlock", FN(!first || landlock()), FN(mkdir("forbidden", 0700) == -1 && errno == EACCES), ALONE},
    {"landlock of one thread", FN(!first || landlock_thread()), FN(1), ALONE},
    {"landlock since", FN(first || landlock()), FN(!first || (!mkdir("allowed", 0700) && !rmdir("allowed"))), ALONE},
    {"modify_ldt", FN(ldt(first)), FN(({ uint64_t v[2] = {0}; syscall(SYS_modify_ldt, 0, v, 16); (v[0] != 0) == first; })), ALONE},
    {"ARCH_SET_CPUID", FN(!syscall(SYS_arch_prctl, 0x1012, !first)), FN(syscall(SYS_arch_prctl, 0x1011, 0) == !first), ALONE},
    {"ioperm", FN(!ioperm(0x80, 1, first)), FN(may_use_port() == first)},
    {"time of the processor", FN(({ if (first) while (clock() < CLOCKS_PER_SEC / 10) {} 1; })), FN(clock() >= CLOCKS_PER_SEC / 10)},
    {"pending SIGTRAP", FN(({ sigset_t s; sigemptyset(&s); sigaddset(&s, SIGTRAP); sigprocmask(SIG_BLOCK, &s, 0); if (first) raise(SIGTRAP); else sigtimedwait(&s, 0, &(struct timespec){0, 0}); 1; })),
     FN(({ sigset_t s; sigpending(&s); sigismember(&s, SIGTRAP) == first; })), ALONE},
    {"ignored SIGTRAP", FN(signal(SIGTRAP, first ? SIG_IGN : SIG_DFL) != SIG_ERR), FN(({ struct sigaction a; !sigaction(SIGTRAP, 0, &a) && a.sa_handler == (first ? SIG_IGN : SIG_DFL); })), ONCE},
    {"umask", FN(({ umask(first ? 027 : 077); 1; })), FN(({ int v = umask(0); umask(v); v == (first ? 027 : 077); })), ONCE},
    {"setrlimit", FN(({ struct rlimit l = {first ? 50 : 40, 90}; !setrlimit(RLIMIT_CORE, &l); })), FN(({ struct rlimit l; getrlimit(RLIMIT_CORE, &l); l.rlim_cur == (first ? 50 : 40); })), ONCE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
