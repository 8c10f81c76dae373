/* window [-n STEPS] [-k EVERY] [-w DOUBLES] [-u MICROSECONDS]
 *
 * Checks memory that the ranks of a node share (MPI_Win_allocate_shared). In
 * each step every rank writes a page or more of its neighbour's part, chosen by
 * the step, and reads what all parts have to hold by now, so that a write that is
 * lost, or comes back from another moment, is found and named. The parts together
 * have DOUBLES for each rank (default 100000).
 *
 * Rank 0 prints a line with a hash of what all read every EVERY steps (default
 * 100) and at the end. Which ranks share a node has to be what their host names
 * say. A mismatch ends the job with status 3. With ALL_PRINT
 * in the environment, every rank prints two lines in each step. */
#include <getopt.h>
#include <mpi.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PAGE 512                         /* doubles that one step writes */

static int rank, near_rank, near_size;
static long steps = 1000, every = 100, pause_us, doubles = 100000;

static void fail(const char *what, long step, long at)
{
	fprintf(stderr, "rank %d: step %ld: %s at %ld\n", rank, step, what, at);
	MPI_Abort(MPI_COMM_WORLD, 3);
}

/* What a place of a part holds after a step: the newest step that wrote there. */
static double expected(int part, long page, long pages, long step)
{
	const long last = step - (step % pages - page + pages) % pages;

	return last < 0 ? 0 : part * 1e7 + last;
}

/* The ranks of this node are those with its name. */
static void check_node(void)
{
	char name[MPI_MAX_PROCESSOR_NAME] = "", *all;
	int length, size, same = 0;

	MPI_Comm_size(MPI_COMM_WORLD, &size);
	MPI_Get_processor_name(name, &length);
	all = malloc((size_t)size * sizeof name);
	MPI_Allgather(name, sizeof name, MPI_CHAR, all, sizeof name, MPI_CHAR, MPI_COMM_WORLD);
	for (int r = 0; r < size; r++)
		same += !strcmp(name, all + (size_t)r * sizeof name);
	free(all);
	if (same != near_size)
		fail("another number of ranks shares the node", -1, near_size);
}

int main(int argc, char **argv)
{
	MPI_Comm near;
	MPI_Win window;
	double *own, **parts;
	uint64_t hash = 0, all;
	long pages;
	int c;

	MPI_Init(&argc, &argv);
	while ((c = getopt(argc, argv, "n:k:w:u:")) != -1)
		*(c == 'n' ? &steps : c == 'k' ? &every : c == 'w' ? &doubles : &pause_us) = atol(optarg);
	pages = doubles / PAGE;
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &near);
	MPI_Comm_rank(near, &near_rank);
	MPI_Comm_size(near, &near_size);
	check_node();

	MPI_Win_allocate_shared(doubles * sizeof *own, sizeof *own, MPI_INFO_NULL, near, &own, &window);
	parts = malloc(near_size * sizeof *parts);
	for (int r = 0; r < near_size; r++) {
		MPI_Aint bytes;
		int unit;

		MPI_Win_shared_query(window, r, &bytes, &unit, &parts[r]);
	}
	MPI_Win_lock_all(MPI_MODE_NOCHECK, window);
	for (long s = 0; s < steps; s++) {
		const int to = (near_rank + 1) % near_size;

		for (int i = 0; i < PAGE; i++)
			parts[to][s % pages * PAGE + i] = to * 1e7 + s;
		MPI_Win_sync(window);
		MPI_Barrier(near);
		MPI_Win_sync(window);
		for (int r = 0; r < near_size; r++)
			for (long p = 0; p < pages; p++) {
				const double x = parts[r][p * PAGE + s % PAGE];

				if (x != expected(r, p, pages, s))
					fail("wrong value", s, p);
				hash = hash * 31 + (uint64_t)x;
			}
		MPI_Barrier(near);
		if (s % every == every - 1 || s == steps - 1) {
			MPI_Allreduce(&hash, &all, 1, MPI_UINT64_T, MPI_SUM, MPI_COMM_WORLD);
			if (rank == 0) {
				printf("step %ld hash %016llx\n", s + 1, (unsigned long long)all);
				fflush(stdout);
			}
		}
		if (getenv("ALL_PRINT")) {
			printf("rank %d step %ld\nrank * at work\n", rank, s);
			fflush(stdout);
		}
		if (pause_us)
			usleep(pause_us);
	}
	MPI_Win_unlock_all(window);
	MPI_Win_free(&window);
	MPI_Finalize();
	return 0;
}
