// imitate rhel8|rhel9|nonet|rules[,...] PROGRAM [ARG]...: runs a program under a seccomp filter that refuses calls
// and flags which that distribution's kernel lacks, or new network namespaces.
//
// With "rules", a listener also refuses what RHEL 8 refuses by a path or by memory. The program can then have no
// listener of its own, and no tracer sees its opens for writing: files do not roll back.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/filter.h>
#include <linux/sched.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static struct sock_filter code[256];
static unsigned short used;

// add_rule takes an action on call nr if the comparison of an argument with k holds.
static void add_rule(int nr, int arg, int compare, unsigned k, unsigned action) {
  struct sock_filter rule[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ, nr, 0, 3),
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args) + 8 * arg),
      BPF_JUMP(BPF_JMP | compare, k, 0, 1),
      BPF_STMT(BPF_RET, action),
  };
  memcpy(code + used, rule, sizeof rule);
  used += sizeof rule / sizeof *rule;
}

static void refuse(int nr, int arg, int compare, unsigned k, int error) { add_rule(nr, arg, compare, k, SECCOMP_RET_ERRNO | error); }

static void missing(int nr) { refuse(nr, 0, BPF_JGE, 0, ENOSYS); }

static void rhel9(void) {
  refuse(SYS_seccomp, 1, BPF_JSET, 1 << 5, EINVAL);          // WAIT_KILLABLE_RECV
  refuse(SYS_ioctl, 1, BPF_JEQ, 0x40082104, EINVAL);         // SECCOMP_IOCTL_NOTIF_SET_FLAGS
  refuse(SYS_ioctl, 1, BPF_JEQ, 0xc0606610, ENOTTY);         // PAGEMAP_SCAN
  refuse(SYS_ioctl, 1, BPF_JEQ, 0xc018aa3f, EINVAL);         // UFFDIO_API, for WP_ASYNC
  refuse(SYS_getsockopt, 2, BPF_JEQ, 72, ENOPROTOOPT);       // SO_BUF_LOCK
  refuse(SYS_setsockopt, 2, BPF_JEQ, 72, ENOPROTOOPT);
  refuse(SYS_membarrier, 0, BPF_JEQ, 1 << 9, EINVAL);        // GET_REGISTRATIONS
  refuse(SYS_name_to_handle_at, 4, BPF_JSET, 0x200, EINVAL); // AT_HANDLE_FID
  refuse(SYS_prctl, 0, BPF_JEQ, 77, EINVAL);                 // PR_TIMER_CREATE_RESTORE_IDS
}

static void rhel8(void) {
  missing(SYS_pidfd_open), missing(SYS_pidfd_getfd), missing(SYS_clone3);
  refuse(SYS_seccomp, 1, BPF_JSET, SECCOMP_FILTER_FLAG_NEW_LISTENER, EINVAL);
  missing(SYS_quotactl_fd), missing(SYS_epoll_pwait2), missing(SYS_process_madvise), missing(SYS_mount_setattr);
  missing(SYS_landlock_create_ruleset), missing(452); // fchmodat2
  refuse(SYS_seccomp, 1, BPF_JSET, SECCOMP_FILTER_FLAG_TSYNC_ESRCH, EINVAL);
  refuse(SYS_waitid, 0, BPF_JEQ, 3, EINVAL);                     // P_PIDFD
  for (int advice = 22; advice <= 25; advice++) refuse(SYS_madvise, 2, BPF_JEQ, advice, EINVAL); // POPULATE_READ to COLLAPSE
}

static int peek(int pid, unsigned long at, void *to, size_t size) {
  return process_vm_readv(pid, &(struct iovec){to, size}, 1, &(struct iovec){(void *)at, size}, 1, 0) > 0;
}

// The functions judge_* return the error of a call, or 0 to let it go on.

// RHEL 8: nobody writes to /proc/sys through the /proc of a user namespace without uid 0.
static int judge_sysctl(int pid) {
  char path[64];
  unsigned first = 0;
  sprintf(path, "/proc/%d/root/proc/1/uid_map", pid);
  FILE *map = fopen(path, "re");
  if (map) fscanf(map, "%u", &first), fclose(map);
  return first ? EACCES : 0;
}

// RHEL 8 and 9: /proc/sys/net/core is empty in the network namespaces of an ordinary user.
static int judge_net_core(int pid) {
  char path[64], line[4096];
  struct stat ours, theirs;
  int covered = 0; // a path to that directory would lead us to the one of our own network namespace
  sprintf(path, "/proc/%d/mounts", pid);
  FILE *mounts = fopen(path, "re");
  while (mounts && fgets(line, sizeof line, mounts)) covered |= !!strstr(line, " /proc/sys/net/core ");
  if (mounts) fclose(mounts);
  if (covered) return 0;
  sprintf(path, "/proc/%d/ns/net", pid);
  return !stat(path, &theirs) && !stat("/proc/self/ns/net", &ours) && ours.st_ino != theirs.st_ino ? ENOENT : 0;
}

static int judge_call(int pid, int nr, const __u64 *args) {
  struct prctl_mm_map mm;
  struct iocb request;
  unsigned long first;
  char path[32] = "";
  switch (nr) {
  case SYS_prctl: // RHEL 8 and 9: the heap is above the data, which on RHEL 8 is not empty
    return args[1] == PR_SET_MM_MAP && peek(pid, args[2], &mm, sizeof mm) && (mm.start_brk <= mm.end_data || mm.start_data == mm.end_data) ? EINVAL : 0;
  case SYS_io_submit:
    return peek(pid, args[2], &first, sizeof first) && peek(pid, first, &request, sizeof request) && request.aio_lio_opcode == IOCB_CMD_POLL ? EINVAL : 0;
  default:
    if (!peek(pid, args[1], path, sizeof path - 1) || strstr(path, "/proc/sys/") != path) return 0;
    return strstr(path, "/net/core/") ? judge_net_core(pid) : args[2] & O_ACCMODE ? judge_sysctl(pid) : 0;
  }
}

static int install(unsigned flags) {
  code[used++] = (struct sock_filter)BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW);
  struct sock_fprog program = {used, code};
  used = 0;
  int result = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
  return result >= 0 || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ? result : syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
}

// start_listener starts a child that judges calls for as long as this process lives.
static int start_listener(void) {
  add_rule(SYS_prctl, 0, BPF_JEQ, PR_SET_MM, SECCOMP_RET_USER_NOTIF);
  add_rule(SYS_io_submit, 1, BPF_JGT, 0, SECCOMP_RET_USER_NOTIF);
  add_rule(SYS_openat, 2, BPF_JSET, O_ACCMODE, SECCOMP_RET_USER_NOTIF);
  add_rule(SYS_openat, 2, BPF_JEQ, O_RDONLY, SECCOMP_RET_USER_NOTIF); // not the child's own opens, which have O_CLOEXEC
  struct pollfd fds[] = {{install(SECCOMP_FILTER_FLAG_NEW_LISTENER), POLLIN}, {syscall(SYS_pidfd_open, getpid(), 0), POLLIN}};
  int child = fds[0].fd < 0 || fds[1].fd < 0 ? -1 : fork();
  if (child) return child;
  while (poll(fds, 2, -1) > 0 && !fds[1].revents) {
    struct seccomp_notif call = {0};
    if (ioctl(fds[0].fd, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
    int error = judge_call(call.pid, call.data.nr, call.data.args);
    ioctl(fds[0].fd, SECCOMP_IOCTL_NOTIF_SEND, &(struct seccomp_notif_resp){call.id, 0, -error, error ? 0 : SECCOMP_USER_NOTIF_FLAG_CONTINUE});
  }
  _exit(0);
}

int main(int argc, char **argv) {
  if (argc < 3) return 64;
  if (strstr(argv[1], "rules") && start_listener() < 0) return perror("imitate: listener"), 1;
  if (strstr(argv[1], "rhel")) rhel9();
  if (strstr(argv[1], "rhel8")) rhel8();
  if (strstr(argv[1], "nonet")) refuse(SYS_clone, 0, BPF_JSET, CLONE_NEWNET, ENOSPC), refuse(SYS_unshare, 0, BPF_JSET, CLONE_NEWNET, ENOSPC);
  if (!install(0)) execvp(argv[2], argv + 2);
  perror("imitate");
  return 1;
}
