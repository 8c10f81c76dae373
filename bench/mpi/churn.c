/* churn PERCENT MEGABYTES [OTHERS]: rank 0 holds MEGABYTES of random memory, and so do the
 * other ranks unless they are told to hold OTHERS. All rewrite the first PERCENT of it over
 * and over, 4 MB in a step, and meet after each step. Rank 0 ticks (tick.h). The job runs
 * until it is killed, or a rank finds a page or a partner that is not as it should be. */
#include <mpi.h>
#include <stdlib.h>
#include <sys/mman.h>

#include "tick.h"

enum { STEP_PAGES = 4 * MB_WORDS / PAGE_WORDS, RESTING_CHECKS = 16 };

/* What a pass adds to every word. It changes all of its bytes. */
#define PASS UINT64_C(0x9e3779b97f4a7c15)

static void require(int good, const char *what, long step)
{
	if (good)
		return;
	fprintf(stderr, "churn: %s in step %ld\n", what, step);
	MPI_Abort(MPI_COMM_WORLD, 3);
}

#ifdef HUGE_PAGES
static void *allocate(size_t bytes)
{
	void *memory = aligned_alloc(2 << 20, bytes);

	madvise(memory, bytes, MADV_HUGEPAGE); /* tell_huge shows whether that worked */
	return memory;
}

/* tell_huge prints "huge RANK KILOBYTES" after every pass. */
static void tell_huge(int rank, int passed)
{
	FILE *sums = passed ? fopen("/proc/self/smaps_rollup", "r") : NULL;
	char line[256];
	long kb;

	if (sums == NULL)
		return;
	while (fgets(line, sizeof line, sums) != NULL)
		if (sscanf(line, "AnonHugePages: %ld", &kb) == 1)
			printf("huge %d %ld\n", rank, kb);
	fclose(sums);
	fflush(stdout);
}
#else
#define allocate(bytes) aligned_alloc(PAGE_WORDS * sizeof(uint64_t), bytes)
#define tell_huge(rank, passed)
#endif

int main(int argc, char **argv)
{
	int rank, size;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	require(argc > 2, "too few arguments", 0);
	const size_t pages = (size_t)atol(argv[rank > 0 && argc > 3 ? 3 : 2]) * (MB_WORDS / PAGE_WORDS);
	const size_t hot = (pages * (size_t)atol(argv[1]) + 99) / 100;
	const uint64_t seed = (uint64_t)rank << 48;
	uint64_t *memory = allocate(pages * PAGE_WORDS * sizeof *memory);
	uint64_t written = 0, checked = 0;

	require(memory != NULL && hot > 0 && hot <= pages, "no memory to change", 0);
	for (size_t i = 0; i < pages * PAGE_WORDS; i++)
		memory[i] = mix(seed + i);
	for (long step = 0;; step++) {
		long sum;

		for (int k = 0; k < STEP_PAGES; k++, written++) {
			const size_t at = written % hot * PAGE_WORDS;

			require(memory[at] == mix(seed + at) + written / hot * PASS, "a changing page is wrong", step);
			for (size_t i = at; i < at + PAGE_WORDS; i++)
				memory[i] += PASS;
		}
		for (int k = 0; k < RESTING_CHECKS && hot < pages; k++, checked++) {
			const size_t at = (hot + checked % (pages - hot)) * PAGE_WORDS;

			require(memory[at] == mix(seed + at), "a resting page is wrong", step);
		}
		MPI_Allreduce(&step, &sum, 1, MPI_LONG, MPI_SUM, MPI_COMM_WORLD);
		require(sum == step * size, "the ranks are out of step", step);
		tell_huge(rank, written % hot < STEP_PAGES);
		if (rank == 0)
			tick(step);
	}
}
