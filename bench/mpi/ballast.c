/* ballast MEGABYTES DIRTY_KB STEPS [EVERY [NAP_MS]]: every rank holds MEGABYTES
 * of memory that is not zero, and in each step rewrites the next DIRTY_KB of it,
 * which may be a fraction, and takes part in an 8-byte reduction.
 * It is the load under which stall and
 * recovery are measured: how much memory there is, and how fast it changes,
 * are chosen apart from each other. Rank 0 prints a digest every EVERY steps
 * (default: at the end only); the digest depends on the arguments and the
 * number of ranks alone. With NAP_MS a rank sleeps while it waits for the
 * others, so that a few cores carry many ranks.
 *
 * At the end rank 0 tells its time, and for the second half of the steps how
 * much of it went into steps that were held up. That share does not depend on
 * how fast the machine is at the moment, as the time itself does. */
#include <mpi.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

/* A small step takes some microseconds; one of more seconds than this was held up. */
#define HELD 100e-6

static uint64_t mix(uint64_t x)
{
	x = (x ^ x >> 31) * UINT64_C(0x9e3779b97f4a7c15);
	return x ^ x >> 29;
}

static uint64_t sum_of_all(uint64_t mine, long nap_ms)
{
	const struct timespec nap = {nap_ms / 1000, nap_ms % 1000 * 1000000};
	MPI_Request request;
	uint64_t all;

	if (nap_ms == 0) {
		MPI_Allreduce(&mine, &all, 1, MPI_UINT64_T, MPI_SUM, MPI_COMM_WORLD);
		return all;
	}
	MPI_Iallreduce(&mine, &all, 1, MPI_UINT64_T, MPI_SUM, MPI_COMM_WORLD, &request);
	for (int done = 0; !done;) {
		nanosleep(&nap, NULL);
		MPI_Test(&request, &done, MPI_STATUS_IGNORE);
	}
	return all;
}

int main(int argc, char **argv)
{
	const size_t words = (size_t)(argc > 1 ? atol(argv[1]) : 64) << 17;
	const double dirty = (argc > 2 ? atof(argv[2]) : 64) * 128; /* words */
	const long steps = argc > 3 ? atol(argv[3]) : 1000;
	const long every = argc > 4 ? atol(argv[4]) : 0;
	const long nap_ms = argc > 5 ? atol(argv[5]) : 0;
	uint64_t *memory, sum = 0, all = 0;
	size_t at = 0;
	double start, owed = 0, last, late = 0, held = 0;
	int rank;

	setvbuf(stdout, NULL, _IOLBF, BUFSIZ);
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	memory = malloc(words * sizeof *memory);
	if (memory == NULL)
		MPI_Abort(MPI_COMM_WORLD, 2);
	for (size_t i = 0; i < words; i++)
		memory[i] = mix(i * 8 + (uint64_t)rank);
	sum_of_all(0, nap_ms); /* all begin together */
	start = last = MPI_Wtime();
	for (long s = 1; s <= steps; s++) {
		for (owed += dirty; owed >= 1; owed--) {
			memory[at] = mix(memory[at] + all);
			sum += memory[at];
			at = at + 1 < words ? at + 1 : 0;
		}
		all = sum_of_all(sum, nap_ms);
		if (rank == 0 && every > 0 && s % every == 0)
			printf("step %ld digest %016llx\n", s, (unsigned long long)all);
		const double took = MPI_Wtime() - last;
		last += took;
		late += s > steps / 2 ? took : 0;
		held += s > steps / 2 && took > HELD ? took : 0;
	}
	start = MPI_Wtime() - start;
	for (size_t i = 0; i < words; i++)
		sum = mix(sum + memory[i]);
	all = sum_of_all(sum, nap_ms);
	if (rank == 0)
		printf("digest %016llx after %ld steps\n# time %.3f s\n# held %.3f of %.3f s\n", (unsigned long long)all, steps, start, held, late);
	MPI_Finalize();
	return 0;
}
