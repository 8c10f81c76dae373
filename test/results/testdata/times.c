// Burns CPU time in a thread and in two children, waits at a gate, and checks every way to read those times.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/times.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define BURNT 0.3
#define SLACK 0.05 // clock ticks are coarse

static pthread_barrier_t barrier;

static double read_clock(clockid_t id) {
	struct timespec t;
	clock_gettime(id, &t);
	return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static double sum_usage(const struct rusage *u) {
	return (double)(u->ru_utime.tv_sec + u->ru_stime.tv_sec) + (double)(u->ru_utime.tv_usec + u->ru_stime.tv_usec) / 1e6;
}

static double read_usage(int who) {
	struct rusage u;
	getrusage(who, &u);
	return sum_usage(&u);
}

static void burn(void) {
	while (read_clock(CLOCK_THREAD_CPUTIME_ID) < BURNT) {}
}

static void check(const char *what, double got, double want) {
	if (got < want - SLACK || got > want + BURNT - SLACK) printf("%s is %.2f, for %.2f\n", what, got, want);
}

static void *run_thread(void *unused) {
	burn();
	pthread_barrier_wait(&barrier);
	pthread_barrier_wait(&barrier);
	check("the thread's clock", read_clock(CLOCK_THREAD_CPUTIME_ID), BURNT);
	check("RUSAGE_THREAD", read_usage(RUSAGE_THREAD), BURNT);
	return unused;
}

// read_stat returns the start time in /proc, and the CPU time.
static unsigned long read_stat(pid_t pid, double *cpu) {
	char text[1024] = "";
	unsigned long user = 0, system = 0, start = 0;
	snprintf(text, sizeof text, "/proc/%d/stat", pid);
	int fd = open(text, O_RDONLY);
	if (read(fd, text, sizeof text - 1) <= 0) exit(1);
	close(fd);
	sscanf(strrchr(text, ')'), ") %*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %lu %lu %*d %*d %*d %*d %*d %*d %lu", &user, &system, &start);
	*cpu = (double)(user + system) / (double)sysconf(_SC_CLK_TCK);
	return start;
}

int main(int argc, char **argv) {
	int burnt[2], ends[2];
	char byte;
	if (pipe(burnt) || pipe2(ends, O_CLOEXEC)) return 1;
	if (fork() == 0) {
		burn();
		_exit(0);
	}
	wait(NULL);
	pid_t child = fork();
	if (child == 0) {
		burn();
		close(ends[1]);
		_exit(write(burnt[1], "", 1) != 1 || read(ends[0], &byte, 1) != 0);
	}
	pthread_t thread;
	pthread_barrier_init(&barrier, NULL, 2);
	pthread_create(&thread, NULL, run_thread, NULL);
	pthread_barrier_wait(&barrier);
	if (read(burnt[0], &byte, 1) != 1) return 1;
	double cpu;
	unsigned long started = read_stat(child, &cpu);

	for (int i = 1; i < argc; i++) {
		if (system(argv[i])) return 1;
	}

	if (read_stat(child, &cpu) != started) puts("the child has another start time");
	check("the child's time in /proc", cpu, BURNT);
	clockid_t clock;
	clock_getcpuclockid(child, &clock);
	check("the child's clock", read_clock(clock), BURNT);
	pthread_barrier_wait(&barrier);
	pthread_join(thread, NULL);
	check("the process's clock", read_clock(CLOCK_PROCESS_CPUTIME_ID), BURNT);
	check("RUSAGE_SELF", read_usage(RUSAGE_SELF), BURNT);
	double before = read_usage(RUSAGE_CHILDREN);
	if (before < BURNT - SLACK) puts("the first child's time is lost");
	struct rusage usage;
	close(ends[1]);
	wait4(child, NULL, 0, &usage);
	check("wait4", sum_usage(&usage), BURNT);
	check("RUSAGE_CHILDREN", read_usage(RUSAGE_CHILDREN), before + BURNT);
	struct tms ticks;
	times(&ticks);
	check("times", (double)(ticks.tms_cutime + ticks.tms_cstime) / (double)sysconf(_SC_CLK_TCK), before + BURNT);
	puts("times continue");
	return 0;
}
