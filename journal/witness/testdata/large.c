// large WAY: changes the file "large" in one of the ways that there are, away from its samples.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/select.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#define need(what) \
  if (!(what)) printf("line %d: %s: %m\n", __LINE__, #what), exit(9)
#define WAY(name) if (!strcmp(argv[1], name))

enum { BLOCK = 64 << 10, AT = 2 * BLOCK - 3 };
static char text[BLOCK] = "over the border of two blocks";
static int fd;

static void put(int to) { need(pwrite(to, text, 20, AT) == 20); }

static void *push(void *none) {
  for (int i = 0; i < 6; i++) need(write(fd, text, BLOCK) == BLOCK);
  return none;
}

static void ring(int sig) { (void)sig; }

// passed returns the descriptor after its way through a socket.
static int passed(int flags) {
  int ends[2], got;
  char room[CMSG_SPACE(sizeof fd)] __attribute__((aligned(8))) = {0};
  struct msghdr m = {.msg_iov = &(struct iovec){text, 1}, .msg_iovlen = 1, .msg_control = room, .msg_controllen = sizeof room};
  struct cmsghdr *c = CMSG_FIRSTHDR(&m);
  *c = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
  memcpy(CMSG_DATA(c), &fd, sizeof fd);
  need(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0 && sendmsg(ends[0], &m, flags) == 1 && recvmsg(ends[1], &m, 0) == 1);
  memcpy(&got, CMSG_DATA(c), sizeof got);
  return got;
}

int main(int argc, char **argv) {
  struct iovec parts[] = {{text, 2}, {text, BLOCK}, {text, 5}};
  int source = open(argv[0], O_RDONLY), pipes[2], status;
  off_t at = AT;
  WAY("inherited") if (argc > 2) return put(atoi(argv[2])), 0;
  WAY("low limit") need(setrlimit(RLIMIT_NOFILE, &(struct rlimit){256, 256}) == 0);
  WAY("timer") need(sigaction(SIGALRM, &(struct sigaction){.sa_handler = ring}, NULL) == 0);
  WAY("standard stream") close(0);
  WAY("many files") for (int i = 0; i < 64; i++) need(open("other", O_RDWR | O_CREAT, 0644) >= 0);
  WAY("last number") for (int n = 920; n < 983; n++) need(dup2(source, n) == n);
  WAY("no number") for (int n = 920; n <= 983; n++) need(dup2(source, n) == n);
  WAY("crowded") { // another thread's next number but one is among those that are announced
    for (int n = 3; n < 930; n++) need(dup2(source, n) == n);
    close(888);
  }
  fd = open("large", strcmp(argv[1], "write only") ? O_RDWR : O_WRONLY);
  need(fd >= 0 && fd < FD_SETSIZE && lseek(fd, AT, SEEK_SET) == AT);
  need(pwrite(fd, text, 3, 12 * BLOCK + 5) == 3); // a copy must not take this for the epoch's

  WAY("standard stream") { need(fd == 0); put(fd); }
  WAY("crowded") { need(fd == 888); put(fd); }
  WAY("low limit") put(fd);
  WAY("timer") put(fd);
  WAY("many files") put(fd);
  WAY("last number") put(fd);
  WAY("no number") put(fd);
  WAY("write only") put(fd);
  WAY("write") need(write(fd, text, 20) == 20);
  WAY("writev") need(writev(fd, parts, 3) == BLOCK + 7);
  WAY("pwritev") need(pwritev(fd, parts, 3, AT + BLOCK) == BLOCK + 7);
  WAY("pwritev2") need(syscall(SYS_pwritev2, fd, parts, 3, -1L, -1L, 0) == BLOCK + 7);
  WAY("ftruncate") need(ftruncate(fd, lseek(fd, 0, SEEK_END) - BLOCK - 1) == 0);
  WAY("hole") if (fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, AT, BLOCK)) put(fd);
  WAY("longer") need(posix_fallocate(fd, lseek(fd, 0, SEEK_END), BLOCK) == 0);
  WAY("stdio") {
    FILE *f = fdopen(fd, "r+");
    need(f && !isatty(fd) && fputs(text, f) >= 0 && fclose(f) == 0);
  }
  WAY("threads") {
    pthread_t all[4];
    for (int i = 0; i < 4; i++) need(pthread_create(&all[i], NULL, push, NULL) == 0);
    for (int i = 0; i < 4; i++) pthread_join(all[i], NULL);
  }
  WAY("inherited") {
    sprintf(text, "%d", fd);
    if (!fork()) execl(argv[0], argv[0], argv[1], text, NULL), _exit(1);
    need(wait(&status) > 0 && status == 0);
  }
  WAY("messages") { // a call that is announced sleeps
    struct rusage was, is;
    need(socketpair(AF_UNIX, SOCK_STREAM, 0, pipes) == 0 && getrusage(RUSAGE_SELF, &was) == 0);
    for (int i = 0; i < 1000; i++) need(write(pipes[0], text, 1) == 1 && writev(pipes[0], parts, 1) == 2 && read(pipes[1], text, 3) == 3);
    need(getrusage(RUSAGE_SELF, &is) == 0 && is.ru_nvcsw - was.ru_nvcsw < 500);
  }
  WAY("private map") { need(mmap(NULL, BLOCK, PROT_READ, MAP_PRIVATE, fd, 0) != MAP_FAILED); put(fd); }

  WAY("dup") put(dup(fd));
  WAY("dup2") put(dup2(fd, 9));
  WAY("dup3") put(dup3(fd, 9, O_CLOEXEC));
  WAY("F_DUPFD") put(fcntl(fd, F_DUPFD, 9));
  WAY("F_DUPFD_CLOEXEC") put(fcntl(fd, F_DUPFD_CLOEXEC, 9));
  WAY("pidfd_getfd") put(syscall(SYS_pidfd_getfd, syscall(SYS_pidfd_open, getpid(), 0), fd, 0));
  WAY("proc") { sprintf(text, "/proc/self/fd/%d", fd); put(open(text, O_RDWR)); }
  WAY("sendfile") need(sendfile(fd, source, NULL, 20) == 20);
  WAY("copy_file_range") need(copy_file_range(open("large", O_RDONLY), NULL, fd, &at, 20, 0) == 20);
  WAY("splice") need(pipe(pipes) == 0 && write(pipes[1], text, 20) == 20 && splice(pipes[0], NULL, fd, &at, 20, 0) == 20);
  WAY("shared map") {
    char *p = mmap(NULL, 4 * BLOCK, PROT_READ, MAP_SHARED, fd, 0);
    need(p != MAP_FAILED && mprotect(p, 4 * BLOCK, PROT_READ | PROT_WRITE) == 0);
    memcpy(p + AT, text, 20);
  }
  WAY("aio") {
    aio_context_t ring = 0;
    struct iocb w = {.aio_lio_opcode = IOCB_CMD_PWRITE, .aio_fildes = fd, .aio_buf = (size_t)text, .aio_nbytes = 20, .aio_offset = AT}, idle = {.aio_fildes = open("/dev/null", O_RDONLY)};
    struct io_event done[4];
    if (syscall(SYS_io_setup, 8, &ring)) return put(dup(fd)), 0; // a kernel without
    // The list repeats a request, has the write in its second page, and is said to reach into a third that is not there.
    struct iocb **list = mmap(NULL, 3 * 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    need(list != MAP_FAILED && munmap(list + 1024, 4096) == 0);
    list += 510, list[0] = list[1] = list[2] = &idle, list[3] = &w;
    need(syscall(SYS_io_submit, ring, 600, list) == 4 && syscall(SYS_io_getevents, ring, 4, 4, done, NULL) == 4 && done[3].res == 20);
  }
  WAY("sent") put(passed(0));
  WAY("passed") { put(passed(MSG_NOSIGNAL)); raise(SIGSTOP); }
  WAY("mapped") { need(mmap(NULL, BLOCK, PROT_READ, MAP_SHARED, fd, 0) != MAP_FAILED); printf("%d\n", fd); fflush(stdout); raise(SIGSTOP); }
  return 0;
}
