// What descriptors and files have beside their contents: fcntl(2), files without
// a name, kinds of descriptors that have no file.
#include "things.h"
#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/fanotify.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <sys/xattr.h>

static int has_text(int fd, const char *want) {
  char text[64] = {0};
  return pread(fd, text, sizeof text - 1, 0) == (ssize_t)strlen(want) && !strcmp(text, want);
}

static int mode_of(int fd) {
  struct stat st;
  return fstat(fd, &st) ? -1 : (int)(st.st_mode & 07777);
}

static struct stat stat_of(int fd) {
  struct stat st = {0};
  fstat(fd, &st);
  return st;
}

// gone makes a file that has lost its name.
static int gone(const char *name) {
  int fd = open(name, O_RDWR | O_CREAT | O_TRUNC, 0600);
  need(fd >= 0 && write(fd, "text", 4) == 4 && !unlink(name));
  return fd;
}

static int gone_number, other_number, closed_socket, child_set;

// connection makes a TCP connection as pipe(2) makes a pipe.
static int connection(int p[2]) {
  struct sockaddr_in a = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
  socklen_t n = sizeof a;
  int l = socket(AF_INET, SOCK_STREAM, 0);
  need(!bind(l, (void *)&a, n) && !listen(l, 1) && !getsockname(l, (void *)&a, &n));
  p[1] = socket(AF_INET, SOCK_STREAM, 0);
  need(!connect(p[1], (void *)&a, n) && (p[0] = accept(l, NULL, NULL)) >= 0);
  return close(l);
}

enum how { CLOSED, REUSED, SOCKET };

// stale makes an epoll set that watches a descriptor which is closed, and whose
// number another file may have since, and takes the entry out of it in the second
// state: the number must lead to the file once more for that.
static int stale(int first, int *ep, enum how how) {
  static int ends[3][2], numbers[3];
  struct epoll_event e = {EPOLLIN, {.u64 = 0x123456789abcdef}};
  int *p = ends[how], *n = &numbers[how];
  if (first) {
    need(!(how == SOCKET ? connection(p) : pipe(p)) && write(p[1], "x", 1) == 1 && (*n = fcntl(p[0], F_DUPFD, 200 + how)) >= 0 && (*ep = epoll_create1(0)) >= 0);
  } else {
    need(dup2(p[0], *n) == *n);
  }
  int r = epoll_ctl(*ep, first ? EPOLL_CTL_ADD : EPOLL_CTL_DEL, *n, &e);
  int other = open("/dev/null", O_RDONLY);
  if (how == REUSED) dup2(other, *n);
  else close(*n);
  close(other);
  return !r;
}

// of_child makes an epoll set that watches what only a child has.
static int of_child(int *ep) {
  int p[2], ready[2];
  char c;
  need((*ep = epoll_create1(0)) >= 0 && !pipe(ready));
  if (!fork()) {
    struct epoll_event e = {EPOLLIN, {.u64 = 0x123456789abcdef}};
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    need(!pipe(p) && write(p[1], "x", 1) == 1 && !epoll_ctl(*ep, EPOLL_CTL_ADD, p[0], &e) && write(ready[1], "x", 1) == 1);
    for (;;) pause();
  }
  need(read(ready[0], &c, 1) == 1);
  return 1;
}

static int told(int ep, int want) {
  struct epoll_event e[2] = {0};
  return epoll_wait(ep, e, 2, 0) == want && (!want || e[0].data.u64 == 0x123456789abcdef);
}

// names tells whether the signal for input at fd says which descriptor it is of.
static int names(int fd, int from) {
  char c;
  siginfo_t i = {0};
  sigset_t one;
  struct timespec soon = {0, 50000000};
  sigemptyset(&one);
  sigaddset(&one, SIGRTMIN + 3);
  while (sigtimedwait(&one, &i, &(struct timespec){0}) > 0) {}
  need(write(from, "x", 1) == 1);
  int got = sigtimedwait(&one, &i, &soon) > 0 && i.si_fd == fd;
  need(read(fd, &c, 1) == 1);
  return got;
}

// executes tells whether the kernel takes the file for one that nobody writes to: then it
// goes on to find that it is no program.
static int executes(int fd) { return fexecve(fd, (char *[]){"none", NULL}, (char *[]){NULL}) && errno == ENOEXEC; }

// holds tells whether the lock of a descriptor is listed as ours.
static int holds(int fd) {
  char name[64], text[512] = {0}, want[32];
  sprintf(name, "/proc/self/fdinfo/%d", fd), sprintf(want, "WRITE %d ", getpid());
  int info = open(name, O_RDONLY), n = read(info, text, sizeof text - 1);
  return !close(info) && n > 0 && strstr(text, want);
}

// two_pidfds opens two pidfds of a child that ends and is waited for.
static int two_pidfds(int *fds) {
  pid_t pid = fork();
  if (!pid) _exit(0);
  fds[0] = syscall(SYS_pidfd_open, pid, 0), fds[1] = syscall(SYS_pidfd_open, pid, 0);
  return waitpid(pid, 0, 0) == pid && fds[0] >= 0 && fds[1] >= 0;
}

// shows tells whether a private mapping shows what is written to its second page by the
// descriptor, and not what is written to the first, which it has changed itself.
static int shows(int fd, volatile char *m, char own) {
  static char c;
  c++;
  return pwrite(fd, &c, 1, 1) == 1 && pwrite(fd, &c, 1, 4096) == 1 && m[0] == own && !m[1] && m[4096] == c;
}

#define FLAG(fd, flag) FN(!fcntl(fd, F_SETFL, first ? fcntl(fd, F_GETFL) | flag : fcntl(fd, F_GETFL) & ~flag)), FN(!!(fcntl(fd, F_GETFL) & flag) == first)

static int space, of_init;

static int is_file(int fd, const char *path) {
  struct stat is, want;
  return !fstat(fd, &is) && !stat(path, &want) && is.st_dev == want.st_dev && is.st_ino == want.st_ino;
}

#define OPEN(call) FN(!first || (call) >= 0), FN(1), ALONE

static void *show_self(void *to) {
  int fd = open("/proc/thread-self/stat", O_RDONLY);
  dup2(fd, (long)to), close(fd);
  for (;;) pause();
}

// open_of_thread starts a thread, and has its file of /proc under the number to.
static int open_of_thread(long to) {
  pthread_t t;
  sigset_t all, was;
  sigfillset(&all), pthread_sigmask(SIG_SETMASK, &all, &was);
  int failed = pthread_create(&t, NULL, show_self, (void *)to);
  pthread_sigmask(SIG_SETMASK, &was, NULL);
  while (!failed && fcntl(to, F_GETFD) < 0) usleep(1000);
  return !failed;
}

int main(int argc, char **argv) {
  (void)argc;
  static int console;
  signal(SIGIO, SIG_IGN);
  signal(SIGUSR1, SIG_IGN);
  static int told_by[2], p[2], q[2], s[2], tmp, del, own, old, mem, sealed, dir, ep, one, file, path;
  static int script, locked, pidfds[2], viewed, symbolic, sole;
  static char *view;
  static off_t at[2];
  sigset_t rt;
  sigemptyset(&rt);
  sigaddset(&rt, SIGRTMIN + 3);
  need(!sigprocmask(SIG_BLOCK, &rt, 0) && !pipe(told_by));
  need(!pipe(p) && !pipe(q) && !socketpair(AF_UNIX, SOCK_STREAM, 0, s));
  del = gone("gone"), own = gone("owned"), old = gone("old");
  mem = memfd_create("memory", MFD_CLOEXEC), sealed = memfd_create("sealed", MFD_ALLOW_SEALING);
  file = open("file", O_RDWR | O_CREAT, 0600);
  mkdir("many", 0700);
  for (int i = 0; i < 30; i++) {
    char name[32];
    sprintf(name, "many/%d", i);
    close(open(name, O_CREAT | O_WRONLY, 0600));
  }
  dir = open("many", O_RDONLY | O_DIRECTORY);
  ep = epoll_create1(0), one = p[0];
  struct thing things[] = {
    {"F_SETOWN", FN(!fcntl(p[0], F_SETOWN, first ? getpid() : 0)), FN(fcntl(p[0], F_GETOWN) == (first ? getpid() : 0))},
    {"F_SETOWN of a socket", FN(!fcntl(s[0], F_SETOWN, first ? getpid() : 0)), FN(fcntl(s[0], F_GETOWN) == (first ? getpid() : 0))},
    {"F_SETOWN_EX thread", FN(({ struct f_owner_ex o = {first ? F_OWNER_TID : F_OWNER_PID, getpid()}; !fcntl(q[0], F_SETOWN_EX, &o); })),
     FN(({ struct f_owner_ex o; fcntl(q[0], F_GETOWN_EX, &o); o.pid == getpid() && o.type == (first ? F_OWNER_TID : F_OWNER_PID); }))},
    {"F_SETSIG", FN(!fcntl(p[0], F_SETSIG, first ? SIGUSR1 : 0)), FN(fcntl(p[0], F_GETSIG) == (first ? SIGUSR1 : 0))},
    {"descriptor that F_SETSIG names", FN(({ fcntl(told_by[0], F_SETOWN, getpid()), fcntl(told_by[0], F_SETSIG, SIGRTMIN + 3); !fcntl(told_by[0], F_SETFL, first ? O_ASYNC : 0); })), FN(names(told_by[0], told_by[1]) == first)},
    {"O_ASYNC of a pipe", FLAG(q[0], O_ASYNC)},
    {"O_ASYNC of a socket", FLAG(s[0], O_ASYNC)},
    {"O_NONBLOCK", FLAG(q[1], O_NONBLOCK)},
    {"O_APPEND", FLAG(file, O_APPEND)},
    {"O_NOATIME", FLAG(file, O_NOATIME)},
    {"O_PATH", FN(!first || (path = open("file", O_PATH)) >= 0), FN(!!(fcntl(path, F_GETFL) & O_PATH)), ALONE},
    {"O_SYNC", FN(({ int fd = open("file", O_WRONLY | (first ? O_SYNC : 0)); dup2(fd, 200) == 200 && !close(fd); })), FN(!!(fcntl(200, F_GETFL) & O_SYNC) == first)},
    {"O_SYNC of a deleted file", FN(({ char n[32]; sprintf(n, "/proc/self/fd/%d", del); int fd = open(n, O_RDWR | O_SYNC); (first ? dup2(fd, 201) == 201 : !close(201)) && !close(fd); })),
     FN(first ? (fcntl(201, F_GETFL) & O_SYNC) == O_SYNC : 1)},
    {"file that was opened with O_ASYNC", FN(({ int fd = open("file", O_RDONLY | O_ASYNC); (first ? dup2(fd, 202) == 202 : !close(202)) && !close(fd); })), FN((fcntl(202, F_GETFL) >= 0) == first)},
    {"file of a thread", FN(!first || open_of_thread(203)), FN(pread(203, &(char){0}, 1, 0) == 1)},
    {"FD_CLOEXEC", FN(!fcntl(q[1], F_SETFD, first)), FN(fcntl(q[1], F_GETFD) == first)},
    {"F_SETPIPE_SZ", FN(fcntl(q[1], F_SETPIPE_SZ, first ? 8192 : 16384) > 0), FN(fcntl(q[1], F_GETPIPE_SZ) == (first ? 8192 : 16384))},
    {"F_SET_RW_HINT", FN(({ uint64_t v = first ? 2 : 4; !fcntl(del, 1036, &v); })), FN(({ uint64_t v = 0; fcntl(del, 1035, &v); v == (first ? 2 : 4); }))},
    {"F_ADD_SEALS", FN(!first || !fcntl(sealed, F_ADD_SEALS, F_SEAL_GROW)), FN(fcntl(sealed, F_GET_SEALS) == F_SEAL_GROW)},
    {"mode of a memfd", FN(!fchmod(mem, first ? 0640 : 0400)), FN(mode_of(mem) == (first ? 0640 : 0400))},
    {"contents of a deleted file", FN(pwrite(del, first ? "text" : "TEXT", 4, 0) == 4), FN(has_text(del, first ? "text" : "TEXT"))},
    {"mode of a deleted file", FN(!fchmod(del, first ? 0640 : 0604)), FN(mode_of(del) == (first ? 0640 : 0604))},
    {"owner of a deleted file", FN(!getuid() && !fchown(own, first ? 1500 : 1600, 0)), FN(stat_of(own).st_uid == (first ? 1500 : 1600))},
    {"time of a deleted file", FN(({ struct timespec t[2] = {{first ? 1000 : 2000, 0}, {first ? 1000 : 2000, 0}}; !futimens(old, t); })), FN(stat_of(old).st_mtime == (first ? 1000 : 2000))},
    {"attributes of a deleted file", FN(!fsetxattr(own, "user.x", first ? "1" : "2", 1, 0)), FN(({ char c = 0; fgetxattr(own, "user.x", &c, 1); c == (first ? '1' : '2'); }))},
    {"mode of a file", FN(!fchmod(file, first ? 0640 : 0604)), FN(mode_of(file) == (first ? 0640 : 0604)), ALONE},
    {"O_TMPFILE", FN(({ if (first) tmp = open(".", O_TMPFILE | O_RDWR, 0640); tmp >= 0 && pwrite(tmp, first ? "text" : "TEXT", 4, 0) == 4; })), FN(has_text(tmp, first ? "text" : "TEXT")), ALONE},
    {"O_TMPFILE in /tmp", FN(({ if (first) tmp = open("/tmp", O_TMPFILE | O_RDWR, 0640); tmp >= 0 && pwrite(tmp, first ? "text" : "TEXT", 4, 0) == 4; })), FN(has_text(tmp, first ? "text" : "TEXT")), ALONE},
    {"O_TMPFILE linked later", FN(({ if (first) tmp = open(".", O_TMPFILE | O_RDWR, 0640); tmp >= 0; })), FN(({ char n[64]; sprintf(n, "/proc/self/fd/%d", tmp); static int asked; !asked++ || !linkat(AT_FDCWD, n, AT_FDCWD, "linked", AT_SYMLINK_FOLLOW); })), ALONE},
    {"position in a directory", FN(({ static char entries[400]; lseek(dir, 0, SEEK_SET), syscall(SYS_getdents64, dir, entries, first ? 200 : 400); at[first] = lseek(dir, 0, SEEK_CUR); at[first] > 0; })),
     FN(lseek(dir, 0, SEEK_CUR) == at[first])},
    {"EPOLLONESHOT that has fired", FN(({ struct epoll_event e = {EPOLLOUT | EPOLLONESHOT, {0}}; int r = epoll_ctl(ep, first ? EPOLL_CTL_ADD : EPOLL_CTL_MOD, s[1], &e); if (first) r |= epoll_wait(ep, &e, 1, 0) != 1; !r; })),
     FN(({ struct epoll_event e; epoll_wait(ep, &e, 1, 0) == !first; }))},
    {"EPOLLET that has fired", FN(({ static int e2; if (first) e2 = epoll_create1(0); struct epoll_event e = {EPOLLOUT | EPOLLET, {0}}; int r = first ? epoll_ctl(e2, EPOLL_CTL_ADD, s[1], &e) : 0; one = e2; epoll_wait(e2, &e, 1, 0); !r; })),
     FN(({ struct epoll_event e; epoll_wait(one, &e, 1, 0) == 0; })), ALONE},
    {"EPIOCSPARAMS", FN(({ struct { uint32_t us; uint16_t budget; uint8_t prefer, pad; } v = {first ? 20 : 30, 8, 0, 0}; !ioctl(ep, _IOC(_IOC_WRITE, 0x8A, 1, 8), &v); })),
     FN(({ struct { uint32_t us; uint16_t budget; uint8_t prefer, pad; } v = {0}; ioctl(ep, _IOC(_IOC_READ, 0x8A, 2, 8), &v); v.us == (first ? 20 : 30); }))},
    {"epoll of a closed descriptor", FN(stale(first, &gone_number, CLOSED)), FN(told(gone_number, first))},
    {"epoll of a number that is another file now", FN(stale(first, &other_number, REUSED)), FN(told(other_number, first))},
    {"epoll of a closed socket", FN(stale(first, &closed_socket, SOCKET)), FN(told(closed_socket, first))},
    {"epoll of a child's descriptor", FN(!first || of_child(&child_set)), FN(told(child_set, 1)), ALONE},
    {"flags of a pipe", FN(1), FN(fcntl(p[1], F_GETFL) == O_WRONLY)},
    {"memfd that is executed", FN(!first || write(script = memfd_create("script", 0), "text", 4) == 4), FN(executes(script))},
    {"owner of a flock", FN(!first || !flock(locked = open("locked", O_RDONLY | O_CREAT, 0600), LOCK_EX)), FN(holds(locked))},
    {"pidfds of one ended process", FN(!first || two_pidfds(pidfds)), FN(stat_of(pidfds[0]).st_ino == stat_of(pidfds[1]).st_ino)},
    {"private mapping of a deleted file that is written", FN(({
       if (first) need(!ftruncate(viewed = memfd_create("viewed", 0), 8192) && (view = mmap(0, 8192, PROT_READ | PROT_WRITE, MAP_PRIVATE, viewed, 0)) != MAP_FAILED);
       view[0] = first ? 'a' : 'b'; })), FN(shows(viewed, view, first ? 'a' : 'b'))},
    {"O_PATH of a link", FN(first ? !symlink("nowhere", "link") && (symbolic = open("link", O_PATH | O_NOFOLLOW)) >= 0 : !close(symbolic)), FN(S_ISLNK(stat_of(symbolic).st_mode) == first)},
    {"read-only file that is open for writing", FN(first ? (sole = open("read-only", O_WRONLY | O_CREAT, 0444)) >= 0 : !close(sole)),
     FN(first ? pwrite(sole, "x", 1, 0) == 1 && !(mode_of(sole) & 0222) : mode_of(sole) < 0)},
    {"F_NOTIFY", FN(!fcntl(dir, F_NOTIFY, first ? DN_CREATE | DN_MULTISHOT : 0)),
     FN(({ static volatile int got; void f(int n) { (void)n; got = 1; } got = 0; signal(SIGIO, f); close(open("many/new", O_CREAT | O_WRONLY, 0600)); unlink("many/new"); pause_ms(20); got == first; })), ALONE},
    {"packet mode of a pipe", FN(({ int d[2]; !pipe2(d, O_DIRECT); })), FN(1), ALONE},
    {"notification pipe", FN(({ int d[2]; !pipe2(d, O_EXCL); })), FN(1), ALONE},
    {"fanotify", OPEN(fanotify_init(0, O_RDONLY))},
    {"/dev/console", FN(({ if (first) console = open("/dev/console", O_WRONLY | O_NOCTTY); first ? console >= 0 : !close(console); })),
     FN(({ struct stat st; (!fstat(console, &st) && st.st_rdev == (5 << 8 | 1)) == first; })), ALONE},
    {"io_uring", OPEN(({ char v[256] = {0}; syscall(425, 4, v); }))},
    {"perf_event_open", OPEN(({ char v[128] = {1, 0, 0, 0, 112}; syscall(SYS_perf_event_open, v, 0, -1, -1, 0); }))},
    {"landlock ruleset", OPEN(({ uint64_t v = 1; syscall(444, &v, 8, 0); }))},
    {"descriptor of a namespace", FN(first ? (space = open("/proc/self/ns/ipc", O_RDONLY)) >= 0 : !close(space)), FN(is_file(space, "/proc/self/ns/ipc") == first)},
    {"descriptor of a time namespace", OPEN(open("/proc/self/ns/time", O_RDONLY))},
    {"file of init", FN(first ? (of_init = open("/proc/1/status", O_RDONLY)) >= 0 : !close(of_init)), FN(is_file(of_init, "/proc/1/status") == first)},
    {"file of a thread of init", OPEN(open("/proc/1/task/1/status", O_RDONLY))},
    {"descriptor of /proc/self", OPEN(open("/proc/self", O_RDONLY | O_DIRECTORY))},
    {"generic netlink", OPEN(socket(AF_NETLINK, SOCK_RAW, 16))},
    {"ping socket", OPEN(socket(AF_INET, SOCK_DGRAM, 1))},
    {"alg socket", OPEN(socket(AF_ALG, SOCK_SEQPACKET, 0))},
    {"vsock socket", OPEN(socket(AF_VSOCK, SOCK_STREAM, 0))},
    {"/dev/fuse", OPEN(open("/dev/fuse", O_RDWR))},
    {"/dev/net/tun", OPEN(open("/dev/net/tun", O_RDWR))},
    {"bpf map", OPEN(({ uint32_t v[18] = {2, 4, 4, 1}; syscall(SYS_bpf, 0, v, sizeof v); }))},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
