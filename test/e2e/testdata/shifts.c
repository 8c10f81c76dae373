/* shifts MB END: changes, drops, grows and moves its memory until the file END exists, and checks all the while
 * that memory, clock and log are what its own steps have made them. With -DWITH_MPI ranks also pass a
 * message round in every step. It prints "ok", or says what is wrong and ends with 1. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// A program that imports mremap would not be tracked by a userfaultfd.
#define mremap(...) ((void *)syscall(SYS_mremap, __VA_ARGS__))
#ifdef WITH_MPI
#include <mpi.h>
#endif

enum { AREAS = 8, WORDS = 512, MESSAGE = 20000 };

/* Each page has a mark, which decides its contents; 0 means zeroes. */
struct area { uint64_t *at, *marks; size_t pages; };

static struct area areas[AREAS];
static uint64_t seed = 88172645463325252u, step;
static int rank, size = 1;

static uint64_t draw(void) { seed ^= seed << 13; seed ^= seed >> 7; seed ^= seed << 17; return seed; }

static void need(int ok, const char *what) {
	if (ok) return;
	fprintf(stderr, "rank %d, step %lu: %s\n", rank, (unsigned long)step, what);
	exit(1);
}

static void set(struct area *a, size_t page) {
	a->marks[page] = draw();
	for (int i = 0; i < WORDS; i += 64) a->at[page * WORDS + i] = a->marks[page] * (i + 1);
}

static void check(struct area *a) {
	for (size_t p = 0; p < a->pages; p++)
		for (int i = 0; i < WORDS; i += 448) need(a->at[p * WORDS + i] == a->marks[p] * (i + 1), "wrong memory");
}

/* The first area is on the heap, and never changes its size. */
static void resize(struct area *a, size_t pages) {
	if (a == areas) a->at = (uint64_t *)(((uintptr_t)sbrk((pages + 1) * 4096) + 4095) & ~4095ul);
	else if (a->at) a->at = mremap(a->at, a->pages * 4096, pages * 4096, MREMAP_MAYMOVE);
	else a->at = mmap(NULL, pages * 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	need(a->at != MAP_FAILED, "no memory");
	for (size_t p = a->pages; p < pages; p++) set(a, p);
	a->pages = pages;
}

static void change(size_t pages) {
	struct area *a = &areas[draw() % AREAS];
	size_t from = draw() % (a->pages - 16);
	switch (draw() % 32) {
	case 0:
		if (a != areas) resize(a, pages * 3 / 4 + draw() % (pages / 2));
		break;
	case 1: case 2: case 3:
		madvise(a->at + from * WORDS, 16 * 4096, MADV_DONTNEED);
		for (int p = 0; p < 16; p++) a->marks[from + p] = 0;
	}
	for (int i = 0; i < 20; i++) set(a, draw() % a->pages);
	check(&areas[step % AREAS]);
}

static int ends(const char *end) {
	int over = access(end, F_OK) == 0;
#ifdef WITH_MPI
	static uint64_t out[MESSAGE], in[MESSAGE];
	for (int i = 0; i < MESSAGE; i++) out[i] = step + i;
	MPI_Request all[3];
	MPI_Irecv(in, MESSAGE, MPI_UINT64_T, (rank + size - 1) % size, 0, MPI_COMM_WORLD, &all[0]);
	MPI_Isend(out, MESSAGE, MPI_UINT64_T, (rank + 1) % size, 0, MPI_COMM_WORLD, &all[1]);
	MPI_Iallreduce(MPI_IN_PLACE, &over, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD, &all[2]);
	MPI_Status how[3];
	for (int done = 0; MPI_Testall(3, all, &done, how), !done;) usleep(1000);
	for (int i = 0; i < MESSAGE; i++) need(in[i] == step + i, "wrong message");
#endif
	return over;
}

int main(int argc, char **argv) {
#ifdef WITH_MPI
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
#endif
	need(argc == 3, "usage: shifts MB END");
	size_t pages = atol(argv[1]) * 256 / AREAS;
	for (int i = 0; i < AREAS; i++) {
		areas[i].marks = calloc(2 * pages, 8);
		resize(&areas[i], pages);
	}
	char name[32];
	snprintf(name, sizeof name, "log.%d", rank);
	int log = open(name, O_RDWR | O_CREAT | O_TRUNC | O_APPEND, 0600);
	if (rank == 0) puts("ready"), fflush(stdout);
	for (int64_t before = 0; !ends(argv[2]); step++, usleep(10000)) {
		struct timespec t;
		clock_gettime(CLOCK_MONOTONIC, &t);
		int64_t now = t.tv_sec * 1000000000 + t.tv_nsec;
		need(now >= before, "the clock went back");
		before = now;
		change(pages);
		need(write(log, &step, 8) == 8, "no log");
	}
	uint64_t logged, n = 0;
	for (; pread(log, &logged, 8, 8 * n) == 8; n++) need(logged == n, "wrong log");
	need(n == step, "the log has another length");
	for (int i = 0; i < AREAS; i++) check(&areas[i]);
	if (rank == 0) puts("ok");
#ifdef WITH_MPI
	MPI_Finalize();
#endif
	return 0;
}
