// crowd STEPS PAUSE_US: in each step every rank sends a number to all ranks, folds theirs into its own, and
// logs the result in a file and on standard output. Ranks sleep while they wait, so that many fit on a core.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

// await completes the requests, and leaves the processor to others meanwhile.
static void await(int count, MPI_Request *requests, MPI_Status *statuses)
{
	for (int polls = 1, done = 0; !done; polls++) {
		MPI_Testall(count, requests, &done, statuses);
		if (!done && polls % 16 == 0)
			usleep(50000);
	}
}

int main(int argc, char **argv)
{
	int rank, size;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	char name[32];
	snprintf(name, sizeof name, "log.%d", rank);
	FILE *log = fopen(name, "a");
	unsigned own = rank, *theirs = calloc(size, sizeof *theirs);
	MPI_Request *requests = calloc(2 * size, sizeof *requests);
	MPI_Status *statuses = calloc(2 * size, sizeof *statuses);
	if (argc != 3 || !log || !theirs || !requests || !statuses)
		MPI_Abort(MPI_COMM_WORLD, 3);
	for (int step = 0; step < atoi(argv[1]); step++) {
		usleep(atoi(argv[2]));
		for (int peer = 0; peer < size; peer++) {
			MPI_Irecv(&theirs[peer], 1, MPI_UNSIGNED, peer, step, MPI_COMM_WORLD, &requests[peer]);
			MPI_Isend(&own, 1, MPI_UNSIGNED, peer, step, MPI_COMM_WORLD, &requests[size + peer]);
		}
		await(2 * size, requests, statuses);
		for (int peer = 0; peer < size; peer++)
			own = own * 31 + theirs[peer];
		fprintf(log, "%d %u\n", step, own);
		printf("rank %d step %d: %u\n", rank, step, own);
		if (fflush(NULL) != 0)
			MPI_Abort(MPI_COMM_WORLD, 3);
	}
	MPI_Finalize();
	return 0;
}
