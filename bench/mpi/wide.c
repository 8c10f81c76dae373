/* wide MEGABYTES: every rank holds MEGABYTES of random memory that never changes. In each step
 * it swaps a number with every rank, and sleeps: the longer, the more ranks there are, so that
 * two cores carry hundreds. Rank 0 ticks (tick.h). The job runs until it is killed, or a rank
 * finds a message or a page that is not as it should be. */
#include <mpi.h>
#include <stdlib.h>
#include <unistd.h>

#include "tick.h"

enum { REST_US_PER_RANK = 20000, LOOKS = 16, NAP_US = 25000, CHECKS = 16 };

/* await does not spin, as MPI_Waitall would. Open MPI does not look at its sockets in every call. */
static void await(int n, MPI_Request *requests)
{
	for (int look = 1, done = 0; !done; look++) {
		if (look % LOOKS == 0)
			usleep(NAP_US);
		MPI_Testall(n, requests, &done, MPI_STATUSES_IGNORE);
	}
}

int main(int argc, char **argv)
{
	int rank, size;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	const size_t words = (size_t)(argc > 1 ? atol(argv[1]) : 1) * MB_WORDS;
	const uint64_t seed = (uint64_t)rank << 48;
	uint64_t *memory = malloc(words * sizeof *memory), draws = 0;
	long *got = calloc((size_t)size, sizeof *got);
	MPI_Request *requests = calloc(2 * (size_t)size, sizeof *requests);

	if (words == 0 || memory == NULL || got == NULL || requests == NULL)
		MPI_Abort(MPI_COMM_WORLD, 2);
	for (size_t i = 0; i < words; i++)
		memory[i] = mix(seed + i);
	for (long step = 0;; step++) {
		const long mine = step * size + rank;
		int wrong = 0;

		for (int peer = 0; peer < size; peer++) {
			MPI_Irecv(&got[peer], 1, MPI_LONG, peer, 0, MPI_COMM_WORLD, &requests[2 * peer]);
			MPI_Isend(&mine, 1, MPI_LONG, peer, 0, MPI_COMM_WORLD, &requests[2 * peer + 1]);
		}
		await(2 * size, requests);
		for (int peer = 0; peer < size; peer++)
			wrong += got[peer] != step * size + peer;
		for (int k = 0; k < CHECKS; k++) {
			const size_t i = mix(draws++) % words;

			wrong += memory[i] != mix(seed + i);
		}
		if (wrong > 0) {
			fprintf(stderr, "wide: %d messages or pages are wrong in step %ld\n", wrong, step);
			MPI_Abort(MPI_COMM_WORLD, 3);
		}
		if (rank == 0)
			tick(step);
		usleep((useconds_t)size * REST_US_PER_RANK);
	}
}
