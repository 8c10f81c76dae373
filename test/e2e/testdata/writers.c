// writers STEPS PAUSE_US [lock]: every rank changes files of its own and one that all share, in
// each way that programs have. What a step writes depends on what the steps before left
// there, so a step that is done twice, or not at all, shows in the end. With "lock",
// each rank has its log locked all the time; with "flock" by that call. With ALL_PRINT in the
// environment, every rank prints two lines in each step.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/magic.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

static int rank;

static void check(int ok, const char *what)
{
	if (!ok) {
		fprintf(stderr, "rank %d: ", rank);
		perror(what);
		MPI_Abort(MPI_COMM_WORLD, 3);
	}
}

static const char *name(const char *what, int n)
{
	static char names[4][64];
	static int next;
	char *s = names[next++ % 4];
	snprintf(s, 64, "%s.%d.%d", what, rank, n);
	return s;
}

// add adds step to the number at slot of a file.
static void add(int fd, int slot, long step)
{
	long v = 0;
	check(pread(fd, &v, sizeof v, slot * sizeof v) >= 0, "read");
	v = v * 31 + step;
	check(pwrite(fd, &v, sizeof v, slot * sizeof v) == sizeof v, "write");
}

// barrier waits for all ranks, and leaves the processor to others meanwhile.
static void barrier(int nap)
{
	MPI_Request all;
	int done;
	MPI_Ibarrier(MPI_COMM_WORLD, &all);
	while (MPI_Test(&all, &done, MPI_STATUS_IGNORE), !done)
		usleep(nap);
}

// marks leaves a mark for a step in a directory, and takes that of the step before.
static void marks(int dir, int step)
{
	check(faccessat(dir, name("mark", step), F_OK, 0) != 0, "the mark of a later step");
	check(close(openat(dir, name("mark", step), O_WRONLY | O_CREAT, 0644)) == 0, "mark");
	if (step > 0) {
		check(faccessat(dir, name("mark", step - 1), F_OK, 0) == 0, "the mark of the last step");
		check(unlinkat(dir, name("mark", step - 1), 0) == 0, "unlink");
	}
}

// cached looks at files in the ways that a client of NFS answers from its cache.
static void cached(int step, int ranks)
{
	static int held, trace;
	static const long *view;
	if (step == 0) {
		check(mkdir(name("held", 0), 0755) == 0 && mkdir(name("sizes", 0), 0755) == 0, "mkdir");
		held = open(name("held", 0), O_RDONLY | O_DIRECTORY);
		int fd = open(name("mapped", 0), O_RDWR | O_CREAT, 0644);
		check(held >= 0 && fd >= 0 && ftruncate(fd, sizeof *view) == 0, "open");
		view = mmap(NULL, sizeof *view, PROT_READ, MAP_SHARED, fd, 0);
		close(fd);
		trace = open(name("trace", 0), O_WRONLY | O_CREAT, 0644);
	}
	marks(held, step);
	marks(AT_FDCWD, step);

	long next = step + 1;
	check(*view == step, "a map shows a later step");
	int fd = open(name("mapped", 0), O_WRONLY);
	check(write(fd, &next, sizeof next) == sizeof next && close(fd) == 0, "write");

	char path[128]; // in a directory whose names do not change
	struct stat st = {0};
	snprintf(path, sizeof path, "%s/file", name("sizes", 0));
	stat(path, &st);
	check(st.st_size == step, "the length of a later step");
	fd = open(path, O_WRONLY | O_CREAT | O_APPEND, 0644);
	check(write(fd, "x", 1) == 1 && close(fd) == 0, path);

	check(dprintf(trace, "%d\n", step) > 0, "trace"); // renamed while it is open
	check(rename(name("trace", step), name("trace", step + 1)) == 0, "rename");

	FILE *f = fopen(name("news", 2), "w"); // replaced, and read on another host
	check(f && fprintf(f, "%d\n", step) > 0 && fclose(f) == 0 && rename(name("news", 2), name("news", step % 2)) == 0, "news");
	barrier(5000);
	int told = -1;
	snprintf(path, sizeof path, "news.%d.%d", (rank + 1) % ranks, step % 2);
	f = fopen(path, "r");
	check(f && fscanf(f, "%d", &told) == 1 && fclose(f) == 0, path);
	check(told == step, "old news");
}

int main(int argc, char **argv)
{
	int ranks, steps = atoi(argv[1]), pause = atoi(argv[2]);
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &ranks);
	int log = open(name("log", 0), O_WRONLY | O_CREAT | O_APPEND, 0644);
	// Without O_DSYNC a client of NFS writes whole pages, with what it remembers of others' slots.
	struct statfs fs;
	check(statfs(".", &fs) == 0, "statfs");
	int shared = open("shared", O_RDWR | O_CREAT | (fs.f_type == NFS_SUPER_MAGIC ? O_DSYNC : 0), 0644);
	check(log >= 0 && shared >= 0, "open");
	if (argc > 3)
		check((strcmp(argv[3], "flock") ? lockf(log, F_TLOCK, 0) : flock(log, LOCK_EX | LOCK_NB)) == 0, "lock");
	for (int i = 0; i < steps; i++) {
		dprintf(log, "step %d\n", i);
		add(shared, rank, i * (rank + 1));

		int fd = open(name("data", 0), O_RDWR | O_CREAT, 0644); // in place
		check(fd >= 0, "data");
		add(fd, i % 100, i);
		close(fd);

		FILE *f = fopen(name("state", 1), "w"); // replaced
		check(f != NULL, "state");
		fprintf(f, "%d\n", i);
		fclose(f);
		check(rename(name("state", 1), name("state", 0)) == 0, "rename");

		f = fopen(name("part", 0), "a"); // rotated
		check(f != NULL, "part");
		fprintf(f, "%d\n", i);
		fclose(f);
		if (i % 7 == 6)
			for (int n = 3; n > 0; n--)
				rename(name("part", n - 1), name("part", n));

		check(mkdir(name("dir", i), 0755) == 0, "mkdir"); // removed
		char path[128];
		snprintf(path, sizeof path, "%s/file", name("dir", i));
		fd = open(path, O_WRONLY | O_CREAT | O_EXCL, 0600);
		check(fd >= 0 && write(fd, &i, sizeof i) == sizeof i, path);
		close(fd);
		if (i >= 5) {
			snprintf(path, sizeof path, "%s/file", name("dir", i - 5));
			check(unlink(path) == 0 && rmdir(name("dir", i - 5)) == 0, path);
		}
		if (fs.f_type == NFS_SUPER_MAGIC)
			cached(i, ranks);
		if (getenv("ALL_PRINT")) {
			printf("rank %d step %d\nrank * at work\n", rank, i);
			fflush(stdout);
		}
		barrier(500 + pause / 20);
		usleep(pause);
	}
	long all = 0, mine;
	check(pread(shared, &mine, sizeof mine, rank * sizeof mine) == sizeof mine, "read");
	MPI_Reduce(&mine, &all, 1, MPI_LONG, MPI_BXOR, 0, MPI_COMM_WORLD);
	if (rank == 0)
		printf("%d ranks, %lx\n", ranks, all);
	MPI_Finalize();
	return 0;
}
