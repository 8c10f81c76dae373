// Carries out commands: each line of input is "PROCESS VERB NUMBER...", and gets one line in reply. Processes are
// numbered in the order of their birth; process 0 reads the input, and passes commands on in shared memory.
// "puppet CALL COMMAND..." runs a command without a system call instead.
// With -DHIDDEN_MREMAP the executable does not import mremap, as if a library called it.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/shm.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef HIDDEN_MREMAP
#define mremap(...) ((void *)syscall(SYS_mremap, __VA_ARGS__))
#endif

// Memory is addressed in units, of which only the first and the last byte are used. A slot has 16 units.
#define UNIT (256L << 10)
#define SLOT 16
#define AT(unit) ((char *)0x300000000000 + (unit) * UNIT)
#define RW (PROT_READ | PROT_WRITE)

enum { ANON, NORESERVE, PRIVATE_FILE, SHARED_FILE, SHARED_ANON, MEMFD, SEGMENT };

static struct {
  sem_t done, wake[64];
  pid_t pid[64];
  int count;
  char command[80], reply[4000];
} *all;
static int self, last_segment;
static volatile int sigchlds;

static void count_sigchld(int sig) { sigchlds++; }

static void await(sem_t *s) {
  while (sem_wait(s)) {}
}

// Returns a file of one slot with contents of its own.
static int new_file(int kind, long name) {
  char path[32];
  snprintf(path, sizeof path, "data%ld", name);
  int fd = kind == MEMFD ? memfd_create(path, 0) : open(path, O_RDWR | O_CREAT | O_TRUNC, 0600);
  for (int i = 0; i < SLOT; i++) pwrite(fd, &(char){name + i}, 1, (i + 1) * UNIT - 1);
  return fd;
}

static int kept[256], kept_count;

// Makes n System V segments at a time, and keeps every step-th.
static int make_segments(int n, int step) {
  int ids[n];
  for (int i = 0; i < n; i++)
    if ((ids[i] = shmget(IPC_PRIVATE, 1, 0600)) < 0) return -1;
  for (int i = 0; i < n; i++)
    if ((i + 1) % step) shmctl(ids[i], IPC_RMID, NULL);
    else kept[kept_count++] = ids[i];
  return 0;
}

static int only_kept_segments(void) {
  struct shm_info all;
  for (int i = 0; i < kept_count; i++)
    if (shmctl(kept[i], IPC_STAT, &(struct shmid_ds){0})) return -1;
  errno = EEXIST;
  return shmctl(0, SHM_INFO, (void *)&all) < 0 || all.used_ids != kept_count ? -1 : 0;
}

static int map(long at, long units, int kind, int prot, long name) {
  int flags = MAP_FIXED | (kind <= PRIVATE_FILE ? MAP_PRIVATE : MAP_SHARED) | (kind == NORESERVE ? MAP_NORESERVE : 0);
  if (kind == SEGMENT) {
    int id = last_segment = shmget(IPC_PRIVATE, units * UNIT, 0600);
    void *p = shmat(id, AT(at), SHM_REMAP | (prot == PROT_READ ? SHM_RDONLY : 0));
    if (name % 2) shmctl(id, IPC_RMID, NULL);
    return p == AT(at) ? mprotect(p, units * UNIT, prot) : -1;
  }
  int fd = kind == PRIVATE_FILE || kind == SHARED_FILE || kind == MEMFD ? new_file(kind, name) : -1;
  void *p = mmap(AT(at), units * UNIT, prot, flags | (fd < 0 ? MAP_ANONYMOUS : 0), fd, 0);
  if (fd >= 0 && kind != MEMFD) close(fd);
  return p == AT(at) ? 0 : -1;
}

// Writes a byte to each unit that is writable. The kernel does it, so that the others cause no fault.
static int scribble(long at, long units, char value) {
  int p[2];
  if (pipe(p)) return -1;
  for (long i = at; i < at + units; i++) {
    write(p[1], &value, 1);
    read(p[0], AT(i), 1);
  }
  return close(p[0]) | close(p[1]);
}

// Lists protection and contents of each unit that is mapped.
static void list_memory(char *out) {
  FILE *maps = fopen("/proc/self/maps", "r");
  int mem = open("/proc/self/mem", O_RDONLY);
  char *start, *end, perms[5];
  while (fscanf(maps, "%p-%p %4s%*[^\n]", &start, &end, perms) == 3) {
    for (char *p = start; p < end && p >= AT(0) && p < AT(8 * SLOT); p += UNIT) {
      unsigned char first = 255, last = 255;
      pread(mem, &first, 1, (off_t)p);
      pread(mem, &last, 1, (off_t)p + UNIT - 1);
      out += sprintf(out, "%ld:%s:%d,%d ", (p - AT(0)) / UNIT, perms, first, last);
    }
  }
  fclose(maps);
  close(mem);
}

// Lists ids, and the zombies that wait(2) would return.
static void list_ids(char *out) {
  int reaper;
  prctl(PR_GET_CHILD_SUBREAPER, &reaper);
  out += sprintf(out, "pid %d parent %d group %d session %d reaper %d sigchlds %d", getpid(), getppid(), getpgid(0), getsid(0), reaper, sigchlds);
  for (int i = 1; i < all->count; i++) {
    siginfo_t z = {0};
    if (!waitid(P_PID, all->pid[i], &z, WEXITED | WNOHANG | WNOWAIT) && z.si_pid)
      out += sprintf(out, "; zombie %d status %d group %d session %d", z.si_pid, z.si_status, getpgid(z.si_pid), getsid(z.si_pid));
  }
}

// Changes the permissions of the last segment, and fails unless they were the old ones.
static int chmod_segment(int old, int new) {
  struct shmid_ds s;
  if (shmctl(last_segment, IPC_STAT, &s) || (s.shm_perm.mode & 0777) != old) return -1;
  s.shm_perm.mode = new;
  return shmctl(last_segment, IPC_SET, &s);
}

static pthread_t thread;
static sem_t joining;

static void *linger(void *arg) {
  long tid = gettid();
  await(&joining);
  return (void *)(tid - gettid());
}

// Ends the thread, and fails if its id has changed.
static int join(void) {
  void *changed;
  sem_post(&joining);
  return (errno = pthread_join(thread, &changed)) || changed ? -1 : 0;
}

static void serve(void);

static int spawn(void) {
  int child = all->count++;
  pid_t pid = fork();
  if (pid == 0) self = child, serve();
  all->pid[child] = pid;
  return pid < 0 ? -1 : 0;
}

static void execute(void) {
  char verb[16];
  long a, b, c, d, e, r = 0;
  sscanf(all->command, "%*d %15s %ld %ld %ld %ld %ld", verb, &a, &b, &c, &d, &e);
#define IS(name) (!strcmp(verb, name))
  all->reply[0] = 0;
  if (IS("ids")) return list_ids(all->reply);
  if (IS("memory")) return list_memory(all->reply);
  if (IS("fork")) r = spawn();
  else if (IS("exit")) _exit(self);
  else if (IS("wait")) r = waitpid(-1, NULL, WNOHANG);
  else if (IS("setsid")) r = setsid();
  else if (IS("newgroup")) r = setpgid(0, 0);
  else if (IS("joingroup")) r = setpgid(0, getpgid(all->pid[a]));
  else if (IS("subreaper")) r = prctl(PR_SET_CHILD_SUBREAPER, 1);
  else if (IS("thread")) r = pthread_create(&thread, NULL, linger, NULL);
  else if (IS("join")) r = join();
  else if (IS("map")) r = map(a, b, c, d, e);
  else if (IS("segments")) r = make_segments(a, b);
  else if (IS("only-those")) r = only_kept_segments();
  else if (IS("chmod")) r = chmod_segment(a, b);
  else if (IS("unmap")) r = munmap(AT(a), b * UNIT);
  else if (IS("protect")) r = mprotect(AT(a), b * UNIT, c);
  else if (IS("advise")) r = madvise(AT(a), b * UNIT, c);
  else if (IS("write")) r = scribble(a, b, c);
  else if (IS("remap")) r = (long)mremap(AT(a), b * UNIT, d * UNIT, a == c ? 0 : MREMAP_MAYMOVE | MREMAP_FIXED, AT(c));
  else abort();
  strcpy(all->reply, r == -1 ? strerror(errno) : "ok");
}

static void serve(void) {
  for (;; sem_post(&all->done)) {
    await(&all->wake[self]);
    execute();
  }
}

// Has a process exit, and returns when its parent knows, and its children have their new parent.
static void end(int who) {
  struct pollfd p = {syscall(SYS_pidfd_open, all->pid[who], 0), POLLIN};
  sem_post(&all->wake[who]);
  while (poll(&p, 1, -1) != 1) {}
  close(p.fd);
  waitid(P_ALL, 0, &(siginfo_t){0}, WEXITED | WNOHANG | WNOWAIT); // waits for the lock that exit(2) holds
  strcpy(all->reply, "ok");
}

// Executes a command under a seccomp filter that hides one system call.
static int run_without(int call, char **command) {
  struct sock_filter f[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), BPF_JUMP(BPF_JMP | BPF_JEQ, call, 0, 1),
    BPF_STMT(BPF_RET, SECCOMP_RET_ERRNO | ENOSYS), BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
  };
  return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){4, f}) || execv(command[0], command);
}

int main(int argc, char **argv) {
  if (argc > 2) return run_without(atoi(argv[1]), argv + 2);
  sem_init(&joining, 0, 0);
  all = mmap(NULL, sizeof *all, RW, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  sem_init(&all->done, 1, 0);
  for (int i = 0; i < 64; i++) sem_init(&all->wake[i], 1, 0);
  all->pid[all->count++] = getpid();
  signal(SIGCHLD, count_sigchld);
  setlinebuf(stdout);
  while (fgets(all->command, sizeof all->command, stdin)) {
    int who = atoi(all->command);
    if (who == 0) execute();
    else if (strstr(all->command, "exit")) end(who);
    else sem_post(&all->wake[who]), await(&all->done);
    puts(all->reply);
  }
}
