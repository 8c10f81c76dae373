// grown STEPS SIGNS: each rank makes a file of 80 MiB under an ordinary descriptor, and a second one after
// 5 steps. It changes a few places of them again and again, also from a thread, an old child and young ones, while
// a timer interrupts. What a step writes depends on what is there. Steps are slow until there is a file
// SIGNS.hurry. It asks for checkpoints while there is SIGNS.ask. With SIGNS.tight, it hardly ever has a free descriptor.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <lampause.h>
#include <mpi.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#define must(x) ((x) ? (void)0 : (perror(#x), _exit(1)))

enum { MIB = 1 << 20, SIZE = 80 };

static int file, rank;

static unsigned long change(int fd, int place, int step)
{
	unsigned long v;
	off_t at = (off_t)place * 9 * MIB + 10000;
	must(pread(fd, &v, sizeof v, at) == sizeof v);
	v = v * 31 + step;
	must(pwrite(fd, &v, sizeof v, at) == sizeof v);
	return v;
}

static int open_own(const char *kind)
{
	char name[32];
	sprintf(name, "%s.%d", kind, rank);
	return open(name, O_RDWR | O_CREAT, 0644);
}

static int grow(const char *kind)
{
	static char part[MIB];
	int fd = open_own(kind);
	if (fd >= 900) {
		int low = dup(fd);
		must(close(fd) == 0);
		fd = low;
	}
	for (int i = 0; i < SIZE; i++)
		must(write(fd, memset(part, i + 1, MIB), MIB) == MIB);
	return fd;
}

static int got(int from)
{
	int n = -1;
	while (read(from, &n, sizeof n) < 0)
		must(errno == EINTR);
	return n;
}

static void put(int to, int n) { must(write(to, &n, sizeof n) == sizeof n); }

// helper changes the file at each step that it is sent.
static void *helper(void *socket)
{
	for (int step; (step = got((long)socket)) >= 0; put((long)socket, 0))
		change(file, 1 + (step & 1), step);
	return 0;
}

// reuse gives the file's number to a socket for a moment.
static void reuse(void)
{
	int pair[2];
	must(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0 && dup2(pair[0], file) == file);
	put(file, 7);
	must(got(pair[1]) == 7 && close(pair[0]) + close(pair[1]) + close(file) == 0);
	int again = open_own("first");
	must(again == file || (dup2(again, file) == file && close(again) == 0));
}

static int sign(const char *signs, const char *name)
{
	char path[4096];
	snprintf(path, sizeof path, "%s.%s", signs, name);
	return access(path, F_OK) == 0;
}

static void tick(int sig) { (void)sig; }

int main(int argc, char **argv)
{
	int steps = atoi(argv[1]), second = -1, thread[2], child[2], status;
	unsigned long v = 0, all = 0;
	struct rlimit files;
	pthread_t t;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	file = grow("first");
	must(socketpair(AF_UNIX, SOCK_STREAM, 0, thread) + socketpair(AF_UNIX, SOCK_STREAM, 0, child) == 0);
	if (fork() == 0)
		_exit(helper((void *)(long)child[1]) != 0);
	must(pthread_create(&t, 0, helper, (void *)(long)thread[1]) == 0);
	sigaction(SIGALRM, &(struct sigaction){.sa_handler = tick}, 0);
	getrlimit(RLIMIT_NOFILE, &files);
	for (int i = 0; i < steps; i++) {
		MPI_Barrier(MPI_COMM_WORLD);
		if (!sign(argv[2], "hurry"))
			setitimer(ITIMER_REAL, &(struct itimerval){{0, 1000}, {0, 100}}, 0);
		for (int k = 0; k < 5; k++)
			v = change(file, 0, i);
		setitimer(ITIMER_REAL, &(struct itimerval){0}, 0);
		put(thread[0], i);
		got(thread[0]);
		put(child[0], i);
		got(child[0]);
		pid_t young = fork();
		if (young == 0)
			_exit(change(file, 3, i) == 42);
		must(waitpid(young, &status, 0) == young && status == 0);
		setrlimit(RLIMIT_NOFILE, &files);
		if (i == 5)
			second = grow("second");
		if (i > 5)
			v += change(second, 4, i);
		if (i % 4 == 3)
			reuse();
		if (i % 3 == 0 && sign(argv[2], "ask"))
			lampause_checkpoint();
		if (sign(argv[2], "tight"))
			setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, files.rlim_max});
		if (!sign(argv[2], "hurry"))
			usleep(200000);
	}
	setrlimit(RLIMIT_NOFILE, &files);
	put(thread[0], -1);
	put(child[0], -1);
	must(pthread_join(t, 0) == 0 && wait(&status) > 0 && status == 0);
	MPI_Reduce(&v, &all, 1, MPI_UNSIGNED_LONG, MPI_BXOR, 0, MPI_COMM_WORLD);
	if (rank == 0)
		printf("%lx\n", all);
	MPI_Finalize();
	return 0;
}
