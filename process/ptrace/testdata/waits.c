// waits has a thread wait in each kind of system call that takes a timeout, and
// looks at what the call answers, at its registers, at its arguments in memory,
// and at the clock: none may end before its time. It says "NAME MS" for each
// that has ended in its time, and "fine" when all of them have.
//
// Usage: waits MILLISECONDS [1 | 2] [trap | filter]
//
// 1: also of sockets, 2: also of what an image cannot hold.
// trap: with a pending SIGTRAP, which prevents injected calls. filter: under a seccomp filter.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/filter.h>
#include <linux/futex.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ipc.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/sem.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// call6(nr, args, regs) makes a system call with known values in all registers
// that it does not take, and stores what they are afterwards.
long call6(long nr, const long args[6], long regs[13]);
extern char call6_end[];
asm(".text\n"
    "call6:\n"
    "push %rbx; push %rbp; push %r12; push %r13; push %r14; push %r15; push %rdx\n"
    "mov %rdi, %rax; mov %rsi, %r11\n"
    "mov (%r11), %rdi; mov 8(%r11), %rsi; mov 16(%r11), %rdx\n"
    "mov 24(%r11), %r10; mov 32(%r11), %r8; mov 40(%r11), %r9\n"
    "mov $101, %rbx; mov $102, %rbp; mov $103, %r12; mov $104, %r13; mov $105, %r14; mov $106, %r15\n"
    "syscall\n"
    "call6_end:\n"
    "push %rcx; push %r15; push %r14; push %r13; push %r12; push %rbp; push %rbx\n"
    "push %r9; push %r8; push %r10; push %rdx; push %rsi; push %rdi\n"
    "mov 104(%rsp), %rdx\n"
    "pop (%rdx); pop 8(%rdx); pop 16(%rdx); pop 24(%rdx); pop 32(%rdx); pop 40(%rdx)\n"
    "pop 48(%rdx); pop 56(%rdx); pop 64(%rdx); pop 72(%rdx); pop 80(%rdx); pop 88(%rdx); pop 96(%rdx)\n"
    "pop %rdx; pop %r15; pop %r14; pop %r13; pop %r12; pop %rbp; pop %rbx\n"
    "ret\n");

struct wait {
	const char *name;
	long nr, args[6], want;
	int interrupted; // by a signal, in the middle
	volatile int over;
	pthread_t thread;
	volatile double began;
};

static struct wait waits[40];
static int count;
static long wait_ms;
static int sem = -1;

// leave ends the program and leaves no semaphore behind.
static void leave(int status)
{
	if (sem >= 0)
		semctl(sem, 0, IPC_RMID);
	_exit(status);
}

static double now_ms(void)
{
	struct timespec t;
	clock_gettime(CLOCK_MONOTONIC, &t);
	return t.tv_sec * 1e3 + t.tv_nsec / 1e6;
}

static void fail(const char *name, const char *what, long got, long want)
{
	printf("%s: %s: %ld, want %ld\n", name, what, got, want);
	fflush(stdout);
	leave(1);
}

static void *run(void *arg)
{
	struct wait *w = arg;
	long regs[13], want[13] = { 0, 0, 0, 0, 0, 0, 101, 102, 103, 104, 105, 106, (long)call6_end };
	memcpy(want, w->args, sizeof w->args);
	want[3] = w->args[3];
	// in the order of regs: rdi rsi rdx r10 r8 r9
	w->began = now_ms();
	long ret = call6(w->nr, w->args, regs);
	double took = now_ms() - w->began;
	if (ret != w->want)
		fail(w->name, "answer", ret, w->want);
	for (int i = 0; i < 13; i++)
		if (regs[i] != want[i])
			fail(w->name, "register", regs[i], want[i]);
	if (took < (w->interrupted ? wait_ms / 2 : wait_ms))
		fail(w->name, "too early, ms", took, wait_ms);
	w->over = 1;
	printf("%s %.0f\n", w->name, took);
	fflush(stdout);
	return NULL;
}

static struct wait *add(const char *name, long want, long nr, long a, long b, long c, long d, long e, long f)
{
	waits[count] = (struct wait){ name, nr, { a, b, c, d, e, f }, want };
	return &waits[count++];
}

// span is a timeout of its own for each call, of which some are written to.
static long span(int micro)
{
	struct timespec *t = malloc(sizeof *t);
	t->tv_sec = wait_ms / 1000;
	t->tv_nsec = wait_ms % 1000 * (micro ? 1000 : 1000000);
	return (long)t;
}

static void nothing(int sig) { (void)sig; }

static long with_timeout(int type, int listening)
{
	struct timeval t = { wait_ms / 1000, wait_ms % 1000 * 1000 };
	int fd = socket(AF_UNIX, type, 0);
	sa_family_t any = AF_UNIX;
	if (fd < 0 || bind(fd, (void *)&any, sizeof any) || setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &t, sizeof t) ||
	    (listening && listen(fd, 1))) {
		perror("socket");
		exit(1);
	}
	return fd;
}

// full returns a socket with a timeout for sending, and no room.
static long full(void)
{
	int fd[2];
	if (socketpair(AF_UNIX, SOCK_STREAM, 0, fd) || setsockopt(fd[0], SOL_SOCKET, SO_SNDTIMEO, (void *)span(1), sizeof(struct timeval)))
		fail("socket", "errno", errno, 0);
	while (send(fd[0], "x", 1, MSG_DONTWAIT) == 1)
		continue;
	return fd[0];
}

static void obstruct(const char *how)
{
	struct sock_filter allow = BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
	sigset_t trap = { { 1 << (SIGTRAP - 1) } };
	if (!strcmp(how, "trap") && (sigprocmask(SIG_BLOCK, &trap, NULL) || raise(SIGTRAP)))
		fail(how, "errno", errno, 0);
	if (!strcmp(how, "filter") &&
	    (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){ 1, &allow })))
		fail(how, "errno", errno, 0);
}

int main(int argc, char **argv)
{
	wait_ms = argc > 1 ? atol(argv[1]) : 1000;
	static struct epoll_event events[4];
	static int word;
	static char buf[64];
	static struct io_event done[1];
	long set = 1 << (SIGUSR2 - 1), *usr2 = &set;
	long ep = epoll_create1(0), ms = wait_ms;
	struct sembuf take = { 0, -1, 0 };
	aio_context_t aio = 0;
	signal(SIGUSR1, nothing);
	signal(SIGTERM, leave);
	sigprocmask(SIG_BLOCK, (sigset_t *)usr2, NULL);
	// Where a timeout cannot be written to, the kernel cannot say there what is left.
	struct timespec *fixed = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	*fixed = *(struct timespec *)span(0);
	mprotect(fixed, 4096, PROT_READ);

	add("epoll_wait", 0, SYS_epoll_wait, ep, (long)events, 4, ms, 0, 0);
	add("epoll_pwait", 0, SYS_epoll_pwait, ep, (long)events, 4, ms, 0, 8);
	add("epoll_pwait2", 0, SYS_epoll_pwait2, ep, (long)events, 4, span(0), 0, 8);
	add("poll", 0, SYS_poll, 0, 0, ms, 0, 0, 0);
	add("ppoll", 0, SYS_ppoll, 0, 0, span(0), 0, 8, 0);
	add("ppoll-fixed", 0, SYS_ppoll, 0, 0, (long)fixed, 0, 8, 0);
	add("select", 0, SYS_select, 0, 0, 0, 0, span(1), 0);
	add("pselect6", 0, SYS_pselect6, 0, 0, 0, 0, span(0), 0);
	add("nanosleep", 0, SYS_nanosleep, span(0), 0, 0, 0, 0, 0);
	add("clock_nanosleep", 0, SYS_clock_nanosleep, CLOCK_REALTIME, 0, span(0), 0, 0, 0);
	add("futex", -ETIMEDOUT, SYS_futex, (long)&word, FUTEX_WAIT, 0, span(0), 0, 0);
	add("rt_sigtimedwait", -EAGAIN, SYS_rt_sigtimedwait, (long)usr2, 0, span(0), 8, 0, 0);
	int more = argc > 2 ? atoi(argv[2]) : 0;
	if (more)
		add("recvfrom", -EAGAIN, SYS_recvfrom, with_timeout(SOCK_DGRAM, 0), (long)buf, sizeof buf, 0, 0, 0);
	if (more)
		add("accept", -EAGAIN, SYS_accept, with_timeout(SOCK_STREAM, 1), 0, 0, 0, 0, 0);
	struct mmsghdr message = { { .msg_iov = &(struct iovec){ buf, 1 }, .msg_iovlen = 1 } };
	if (more > 1) {
		add("sendmmsg", -EAGAIN, SYS_sendmmsg, full(), (long)&message, 1, 0, 0, 0);
		add("sendfile", -EAGAIN, SYS_sendfile, full(), open(argv[0], O_RDONLY), 0, 1, 0, 0);
		add("preadv2", -EAGAIN, SYS_preadv2, with_timeout(SOCK_DGRAM, 0), (long)message.msg_hdr.msg_iov, 1, -1, -1, 0);
		add("pwritev2", -EAGAIN, SYS_pwritev2, full(), (long)message.msg_hdr.msg_iov, 1, -1, -1, 0);
		sem = semget(IPC_PRIVATE, 1, 0600);
	}
	if (sem >= 0)
		add("semtimedop", -EAGAIN, SYS_semtimedop, sem, (long)&take, 1, span(0), 0, 0);
	if (more > 1 && syscall(SYS_io_setup, 1, &aio) == 0)
		add("io_getevents", 0, SYS_io_getevents, (long)aio, 1, 1, (long)done, span(0), 0);
	add("epoll_wait-signal", -EINTR, SYS_epoll_wait, ep, (long)events, 4, ms, 0, 0)->interrupted = 1;
	add("nanosleep-signal", -EINTR, SYS_nanosleep, span(0), 0, 0, 0, 0, 0)->interrupted = 1;

	if (argc > 3)
		obstruct(argv[3]);
	for (int i = 0; i < count; i++)
		pthread_create(&waits[i].thread, NULL, run, &waits[i]);
	puts("ready");
	fflush(stdout);
	// More than once: a signal that comes while the kernel is about to make a call
	// once more, after a stop, interrupts nothing.
	for (int i = 0; i < count; i++)
		while (waits[i].interrupted && !waits[i].over) {
			if (!waits[i].began || now_ms() - waits[i].began < wait_ms * 0.6) {
				usleep(1000);
				continue;
			}
			pthread_kill(waits[i].thread, SIGUSR1);
			usleep(10000);
		}
	for (int i = 0; i < count; i++)
		pthread_join(waits[i].thread, NULL);
	puts("fine");
	fflush(stdout);
	leave(0);
}
