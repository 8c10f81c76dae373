// Children: stopped, continued, ended, waited for; and what tasks share,
// clone(2).
#include "things.h"
#include <errno.h>
#include <sched.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/sem.h>
#include <sys/stat.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>

static pid_t kids[32]; // to be ended with us
static int nkids;

static pid_t born(void) { // a child that does nothing
  pid_t pid = fork();
  need(pid >= 0);
  while (!pid) pause();
  return kids[nkids++] = pid;
}

static pid_t ended(int code) { // a child that has ended
  pid_t pid = fork();
  if (!pid) {
    if (code > 100) raise(code - 100);
    _exit(code);
  }
  siginfo_t i;
  need(!waitid(P_PID, pid, &i, WEXITED | WNOWAIT));
  return pid;
}

static char state(pid_t pid) { // of /proc/PID/stat
  char path[64], text[64] = {0};
  sprintf(path, "/proc/%d/stat", pid);
  int fd = open(path, O_RDONLY);
  if (fd < 0) return 0;
  if (read(fd, text, 60) < 0) text[0] = 0;
  close(fd);
  char *p = strrchr(text, ')');
  return p ? p[2] : 0;
}

// is_stopped also accepts the state of a traced process, which all are on RHEL 8.
static int is_stopped(pid_t pid) { return (state(pid) | ' ') == 't'; }

// event returns what waitid(2) has to tell of the child, and leaves it there.
static int event(pid_t pid, int what) {
  siginfo_t i = {0};
  if (waitid(P_PID, pid, &i, what | WNOHANG | WNOWAIT) || !i.si_pid) return 0;
  return i.si_code << 8 | i.si_status;
}

static int signal_child(pid_t pid, int sig, int what, int take) {
  siginfo_t i;
  return !kill(pid, sig) && !waitid(P_PID, pid, &i, what | (take ? 0 : WNOWAIT));
}

static pid_t stopped, unread, resumed, zombie, killed, lives, odd;

static char stacks[8][16384] __attribute__((aligned(16)));

static int idle(void *arg) {
  (void)arg;
  for (;;) syscall(SYS_pause);
  return 0;
}

static pid_t shares[8];

static pid_t sharing(int i, int flags) {
  return kids[nkids++] = shares[i] = clone(idle, stacks[i] + sizeof stacks[i], flags, 0);
}

// same tells whether the child shares a resource with us; see kcmp(2).
static int same(int i, int type) { return syscall(SYS_kcmp, getpid(), shares[i], type, 0, 0) == 0; }

// A thread that has something of its own, by what: see unshare(2).
struct apart {
  int flags;
  volatile pid_t tid; // -1: not possible here
};

static void *unshared(void *arg) {
  struct apart *a = arg;
  a->tid = unshare(a->flags) ? -1 : syscall(SYS_gettid);
  for (;;) pause_ms(1000);
  return 0;
}

static int begin(struct apart *a) {
  pthread_t t;
  need(!pthread_create(&t, NULL, unshared, a));
  while (!a->tid) pause_ms(1);
  return a->tid > 0;
}

static int differs(const struct apart *a, int type) { return syscall(SYS_kcmp, getpid(), a->tid, type, 0, 0) > 0; }

static struct apart own_files = {CLONE_FILES, 0}, own_fs = {CLONE_FS, 0};

static void *lone(void *arg) { // outlives the first thread
  for (;;) pause_ms(1000);
  return arg;
}

static pid_t headless; // a child whose first thread has ended

static int behead(void) {
  pthread_t t;
  if (!(headless = fork())) {
    pthread_create(&t, NULL, lone, NULL);
    pthread_exit(NULL);
  }
  kids[nkids++] = headless;
  while (state(headless) != 'Z') pause_ms(1);
  return 1;
}

static int tasks(pid_t pid) {
  char path[64];
  struct stat st;
  sprintf(path, "/proc/%d/task", pid);
  return stat(path, &st) ? 0 : (int)st.st_nlink - 2;
}

static pid_t traced;

static int own_namespace(const char *name) {
  char path[64], ours[64] = {0}, theirs[64] = {0};
  sprintf(path, "/proc/self/ns/%s", name);
  if (readlink(path, ours, 63) < 0) return 0;
  sprintf(path, "/proc/1/ns/%s", name);
  return readlink(path, theirs, 63) > 0 && strcmp(ours, theirs);
}

// undo adds n to what the end of the process adds to a semaphore whose value is 0, and
// returns the error.
static int undo(int set, int num, int n) {
  struct sembuf ops[2] = {{num, abs(n), n < 0 ? SEM_UNDO : 0}, {num, -abs(n), n < 0 ? 0 : SEM_UNDO}};
  return semop(set, ops, 2) ? errno : 0;
}

// undoes tells whether that is n: by where the kernel finds the end of its range.
static int undoes(int set, int num, int n) {
  int rest = n < 0 ? -32767 - 1 - n : 32767 - n;
  if (undo(set, num, rest)) return 0;
  int full = undo(set, num, n < 0 ? -1 : 1) == ERANGE;
  return !undo(set, num, -rest) && full;
}

static int sems, cleared;

// follower returns an ended child in a group whose leader was waited for.
static pid_t follower(pid_t *group) {
  pid_t pid = born();
  *group = born();
  nkids -= 2;
  need(!setpgid(*group, 0) && !setpgid(pid, *group) && signal_child(*group, SIGKILL, WEXITED, 1) && signal_child(pid, SIGKILL, WEXITED, 0));
  return pid;
}

static pid_t job, job_group, suspended;

// kernels counts the mappings of process pid whose names begin with prefix; with drop we unmap them.
static int kernels(pid_t pid, const char *prefix, int drop) {
  char line[256];
  unsigned long a, b;
  int n = 0;
  sprintf(line, "/proc/%d/maps", pid);
  FILE *maps = fopen(line, "r");
  while (fgets(line, sizeof line, maps))
    if (strstr(line, prefix) && sscanf(line, "%lx-%lx", &a, &b) == 2) n += !drop || !munmap((void *)a, b - a);
  fclose(maps);
  return n;
}

static struct bare { pid_t pid; int talk[2]; } no_vdso, no_vvar;

// without starts a child that unmaps those, and then echoes.
static int without(struct bare *c, const char *prefix) {
  char x;
  need(!socketpair(AF_UNIX, SOCK_STREAM, 0, c->talk));
  if ((c->pid = kids[nkids++] = fork())) return 1;
  kernels(getpid(), prefix, 1);
  for (;;) need(read(c->talk[1], &x, 1) == 1 && write(c->talk[1], &x, 1) == 1);
}

static int lacks(struct bare *c, const char *prefix) {
  char x;
  return write(c->talk[0], "x", 1) == 1 && read(c->talk[0], &x, 1) == 1 && !kernels(c->pid, prefix, 0) &&
         kernels(c->pid, " [v", 0) == kernels(getpid(), " [v", 0) - kernels(getpid(), prefix, 0);
}

int main(int argc, char **argv) {
  (void)argc;
  signal(SIGUSR1, SIG_IGN);
  struct thing things[] = {
    {"stopped child", FN(({ if (first) stopped = born(); signal_child(stopped, first ? SIGSTOP : SIGCONT, first ? WSTOPPED : WCONTINUED, 1); })),
     FN((first ? is_stopped(stopped) : state(stopped) != 'T') && !event(stopped, WSTOPPED | WCONTINUED))},
    {"stopped child not waited for", FN(({ if (first) unread = born(); siginfo_t i; first ? signal_child(unread, SIGSTOP, WSTOPPED, 0) : !waitid(P_PID, unread, &i, WSTOPPED); })),
     FN(is_stopped(unread) && event(unread, WSTOPPED) == (first ? CLD_STOPPED << 8 | SIGSTOP : 0))},
    {"continued child not waited for", FN(({ siginfo_t i; if (first) resumed = born(), signal_child(resumed, SIGSTOP, WSTOPPED, 1); first ? signal_child(resumed, SIGCONT, WCONTINUED, 0) : !waitid(P_PID, resumed, &i, WCONTINUED); })),
     FN(state(resumed) != 'T' && event(resumed, WCONTINUED) == (first ? CLD_CONTINUED << 8 | SIGCONT : 0))},
    {"ended child", FN(({ if (first) zombie = ended(7); first || waitpid(zombie, 0, 0) == zombie; })),
     FN(event(zombie, WEXITED) == (first ? CLD_EXITED << 8 | 7 : 0)), ALONE},
    {"killed child", FN(({ if (first) killed = ended(100 + SIGTERM); first || waitpid(killed, 0, 0) == killed; })),
     FN(event(killed, WEXITED) == (first ? CLD_KILLED << 8 | SIGTERM : 0)), ALONE},
    {"child that is waited for later", FN(({ if (first) lives = born(); first || (!kill(lives, SIGKILL) && waitpid(lives, 0, 0) == lives); })),
     FN((state(lives) != 0) == first), ALONE},
    {"time of ended children", FN(({ if (first) { pid_t pid = fork(); if (!pid) { while (clock() < CLOCKS_PER_SEC / 20) {} _exit(0); } waitpid(pid, 0, 0); } 1; })),
     FN(({ struct rusage u; getrusage(RUSAGE_CHILDREN, &u); u.ru_utime.tv_usec + u.ru_stime.tv_usec > 40000; }))},
    {"exit signal of a child", FN(({ if (first) odd = sharing(0, SIGUSR1); odd > 0; })),
     FN(({ char p[64], t[512] = {0}; sprintf(p, "/proc/%d/stat", odd); int fd = open(p, O_RDONLY), n = 0; if (read(fd, t, 500) < 0) t[0] = 0; close(fd);
           char *s = strrchr(t, ')'); for (int i = 0; s && i < 36; i++) s = strchr(s + 1, ' '); if (s) n = atoi(s); n == SIGUSR1; })), ALONE},
    {"CLONE_FILES", FN(!first || sharing(1, CLONE_FILES | SIGCHLD) > 0), FN(same(1, 2)), ALONE},
    {"CLONE_FS", FN(!first || sharing(2, CLONE_FS | SIGCHLD) > 0), FN(same(2, 3)), ALONE},
    {"CLONE_VM", FN(!first || sharing(3, CLONE_VM | SIGCHLD) > 0), FN(same(3, 1)), ALONE},
    {"CLONE_SIGHAND", FN(!first || sharing(4, CLONE_SIGHAND | CLONE_VM | SIGCHLD) > 0), FN(same(4, 4)), ALONE},
    {"CLONE_IO", FN(({ syscall(SYS_ioprio_set, 1, 0, 2 << 13 | 4); !first || sharing(5, CLONE_IO | SIGCHLD) > 0; })), FN(same(5, 5))},
    {"CLONE_SYSVSEM", FN(!first || sharing(6, CLONE_SYSVSEM | SIGCHLD) > 0), FN(same(6, 6))},
    {"SEM_UNDO", FN(({ if (first) sems = semget(IPC_PRIVATE, 5, 0600); first ? !undo(sems, 0, 1) && !undo(sems, 1, -1) && !undo(sems, 2, 32767) && !undo(sems, 3, -32767) && !undo(sems, 3, -1)
                                                                              : !undo(sems, 0, -1) && !undo(sems, 2, -32767) && !undo(sems, 2, -9) && !undo(sems, 4, 700); })),
     FN(undoes(sems, 0, first) && undoes(sems, 1, -1) && undoes(sems, 2, first ? 32767 : -9) && undoes(sems, 3, -32768) && undoes(sems, 4, first ? 0 : 700)), ALONE},
    {"SEM_UNDO that SETVAL clears later", FN(first ? !undo(cleared = semget(IPC_PRIVATE, 1, 0600), 0, 12345) : !semctl(cleared, 0, SETVAL, 3)),
     FN(first ? undoes(cleared, 0, 12345) : semctl(cleared, 0, GETVAL) == 3), ALONE},
    {"SEM_UNDO of two processes", FN(!undo(sems = semget(IPC_PRIVATE, 1, 0600), 0, 2) && sharing(7, CLONE_SYSVSEM | SIGCHLD) > 0), FN(undoes(sems, 0, 2)), ALONE},
    {"group of an ended child", FN(first ? (job = follower(&job_group)) > 0 : waitpid(-job_group, 0, 0) == job), FN((getpgid(job) == job_group) == first), ALONE},
    {"signal that stopped a child", FN(first ? !setpgid(suspended = born(), 0) && signal_child(suspended, SIGTSTP, WSTOPPED, 0) : signal_child(suspended, SIGCONT, WCONTINUED, 1)),
     FN(event(suspended, WSTOPPED) == (first ? CLD_STOPPED << 8 | SIGTSTP : 0))},
    {"working directory in /proc of an ended child", FN(({ char p[32]; pid_t pid = ended(0); sprintf(p, "/proc/%d", pid);
       if (!(kids[nkids++] = fork())) { need(!chdir(p)); raise(SIGSTOP), idle(0); }
       waitpid(kids[nkids - 1], 0, WUNTRACED) > 0 && waitpid(pid, 0, 0) == pid; })), FN(1), ALONE},
    {"unmapped vdso", FN(!first || without(&no_vdso, "[vdso]")), FN(lacks(&no_vdso, "[vdso]"))},
    {"unmapped vvar", FN(!first || without(&no_vvar, "[vvar]")), FN(lacks(&no_vvar, "[vvar]"))},
    {"unshare CLONE_FILES of a thread", FN(!first || begin(&own_files)), FN(differs(&own_files, 2)), ALONE},
    {"unshare CLONE_FS of a thread", FN(!first || begin(&own_fs)), FN(differs(&own_fs, 3)), ALONE},
    {"ended first thread of a child", FN(!first || behead()), FN(state(headless) == 'Z' && tasks(headless) == 2), ALONE},
    {"traced child", FN(!first || !ptrace(PTRACE_SEIZE, traced = born(), 0, 0)), FN(ptrace(PTRACE_INTERRUPT, traced, 0, 0) == 0 && waitpid(traced, 0, __WALL) == traced && !ptrace(PTRACE_CONT, traced, 0, 0)), ALONE},
    {"unshare CLONE_NEWUTS", FN(!first || !unshare(CLONE_NEWUTS)), FN(own_namespace("uts")), ALONE},
    {"unshare CLONE_NEWNS", FN(!first || !unshare(CLONE_NEWNS)), FN(own_namespace("mnt")), ALONE},
    {"unshare CLONE_NEWNET", FN(!first || !unshare(CLONE_NEWNET)), FN(own_namespace("net")), ALONE},
    {"unshare CLONE_NEWIPC", FN(!first || !unshare(CLONE_NEWIPC)), FN(own_namespace("ipc")), ALONE},
    {"unshare CLONE_NEWCGROUP", FN(!first || !unshare(CLONE_NEWCGROUP)), FN(own_namespace("cgroup")), ALONE},
    {"unshare CLONE_NEWPID", FN(!first || (!unshare(CLONE_NEWPID) && born() > 0)), FN(own_namespace("pid_for_children")), ALONE},
  };
  try_things(things, sizeof things / sizeof *things, argv + 1);
  while (nkids) kill(kids[--nkids], SIGKILL);
  return 0;
}
