// Seccomp filters of the program's own: seccomp(2). Nobody can take one off, so the
// second state of these things is the first.
#include "things.h"
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>

// answer_at installs a filter that takes an action when a word of struct seccomp_data has a value.
static int answer_at(int offset, int call, unsigned action, int flags) {
  struct sock_filter f[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offset), BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1),
                            BPF_STMT(BPF_RET | BPF_K, action), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
  return (!getuid() || !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) && !syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &(struct sock_fprog){4, f});
}

static int answer(int call, unsigned action, int flags) { return answer_at(0, call, action, flags); }

static int fails(int call, int with) { return syscall(call, 0) < 0 && errno == with; }

enum { ALL = SECCOMP_FILTER_FLAG_TSYNC, DIE = SECCOMP_RET_KILL_PROCESS, FAIL = SECCOMP_RET_ERRNO };

// A worker is a thread that runs the functions that it is sent.
struct worker {
  int there[2], back[2];
};

static void *work(void *arg) {
  struct worker *w = arg;
  for (int (*fn)(int, const struct thing *), r; read(w->there[0], &fn, sizeof fn) > 0;) {
    r = fn(1, 0);
    need(write(w->back[1], &r, sizeof r) > 0);
  }
  return 0;
}

static int run(struct worker *w, int (*fn)(int, const struct thing *)) {
  pthread_t t;
  int r;
  if (!w->there[0]) need(!pipe(w->there) && !pipe(w->back) && !pthread_create(&t, 0, work, w));
  need(write(w->there[1], &fn, sizeof fn) > 0 && read(w->back[0], &r, sizeof r) > 0);
  return r;
}

// A child that has become another user waits for a socket, with a timeout, and dies of poll(2)
// and of much that a checkpoint injects.
static int line[2];

static int start_child(void) {
  char c;
  need(!socketpair(AF_UNIX, SOCK_STREAM, 0, line));
  if (fork()) return !close(line[1]) && read(line[0], &c, 1) == 1;
  need(!close(line[0]) && !setsockopt(line[1], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){3000, 0}, sizeof(struct timeval)));
  need(getuid() || !setuid(1500) || errno == EINVAL);
  int deadly[] = {SYS_poll, SYS_mmap, SYS_munmap, SYS_rt_sigaction, SYS_setresuid, SYS_clone3};
  for (unsigned i = 0; i < sizeof deadly / sizeof *deadly; i++) need(answer(deadly[i], DIE, 0));
  need(answer(SYS_getpgid, FAIL | EDOM, 0));
  do need(write(line[1], fails(SYS_getpgid, EDOM) ? "y" : "n", 1) == 1);
  while (recv(line[1], &c, 1, 0) == 1);
  _exit(0);
}

static int child_answers(void) {
  char c;
  return send(line[0], "?", 1, MSG_NOSIGNAL) == 1 && read(line[0], &c, 1) == 1 && c == 'y';
}

int main(int argc, char **argv) {
  (void)argc;
  static struct worker one, other;
  static int looks;
  struct thing things[] = {
    {"seccomp filter of a child", FN(!first || start_child()), FN(child_answers())},
    {"seccomp filter", FN(!first || answer(SYS_getsid, FAIL | EDOM, ALL)), FN(fails(SYS_getsid, EDOM) && run(&other, FN(fails(SYS_getsid, EDOM))))},
    {"order of seccomp filters", FN(!first || (answer(SYS_times, FAIL | EDOM, ALL) && answer(SYS_times, FAIL | ERANGE, ALL | SECCOMP_FILTER_FLAG_LOG))), FN(fails(SYS_times, ERANGE))},
    {"seccomp filter of one thread", FN(!first || run(&one, FN(answer(SYS_getpgid, FAIL | EDOM, 0) && answer(SYS_prctl, DIE, 0)))),
     FN(!fails(SYS_getpgid, EDOM) && run(&one, FN(fails(SYS_getpgid, EDOM))))},
    // The thread with the most filters can give them to all others only if they share the older ones.
    {"seccomp filters that threads share", FN(1), FN(!first || !looks++ || run(&one, FN(!syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, ALL,
       &(struct sock_fprog){1, &(struct sock_filter)BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)}))))},
    {"seccomp filter that is installed later", FN(first || answer(SYS_getsid, FAIL | EDOM, 0)), FN(fails(SYS_getsid, EDOM) != first), ALONE},
    {"seccomp filter of some threads", FN(answer(SYS_getsid, FAIL | EDOM, 0) && run(&one, FN(1))), FN(fails(SYS_getsid, EDOM)), ALONE},
    {"SECCOMP_RET_USER_NOTIF", FN(answer(SYS_getsid, SECCOMP_RET_USER_NOTIF, 0)), FN(fails(SYS_getsid, ENOSYS)), ALONE},
    {"seccomp filter of the instruction pointer", FN(answer_at(8, 1, DIE, 0)), FN(1), ALONE},
  };
  return try_things(things, sizeof things / sizeof *things, argv + 1);
}
