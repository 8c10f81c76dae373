/* exchange GATE: the ranks exchange and check long messages until the file GATE
 * exists. Then they read each other's windows, and rank 0 prints the sum. They
 * sleep while they wait, as there may be more ranks than cores. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define WORDS 20000

static void finish(MPI_Request *request)
{
	for (int done = 0, tries = 1; !done; tries++) {
		MPI_Test(request, &done, MPI_STATUS_IGNORE);
		if (tries % 20 == 0)
			usleep(2000);
	}
}

int main(int argc, char **argv)
{
	int rank, size, open = 0;
	long *out, *in, *own, next, sum;
	MPI_Request request;
	MPI_Win window;

	setvbuf(stdout, NULL, _IOLBF, BUFSIZ);
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	MPI_Win_allocate(2 * sizeof(long), sizeof(long), MPI_INFO_NULL, MPI_COMM_WORLD, &own, &window);
	*own = 1000 + rank;
	out = calloc(size * WORDS, sizeof(long));
	in = calloc(size * WORDS, sizeof(long));
	for (long step = 0; !open; step++) {
		for (int i = 0; i < size * WORDS; i++)
			out[i] = step * size + rank + i % WORDS;
		MPI_Ialltoall(out, WORDS, MPI_LONG, in, WORDS, MPI_LONG, MPI_COMM_WORLD, &request);
		finish(&request);
		for (int i = 0; i < size * WORDS; i++)
			if (in[i] != step * size + i / WORDS + i % WORDS)
				MPI_Abort(MPI_COMM_WORLD, 3);
		if (rank == 0 && step == 0)
			printf("%d ranks run\n", size);
		usleep(20000);
		open = access(argv[1], F_OK) == 0;
		MPI_Ibcast(&open, 1, MPI_INT, 0, MPI_COMM_WORLD, &request);
		finish(&request);
	}
	MPI_Win_fence(0, window);
	MPI_Get(&next, 1, MPI_LONG, (rank + 1) % size, 0, 1, MPI_LONG, window);
	MPI_Win_fence(0, window);
	next *= rank + 1;
	MPI_Reduce(&next, &sum, 1, MPI_LONG, MPI_SUM, 0, MPI_COMM_WORLD);
	if (rank == 0)
		printf("sum %ld\n", sum);
	MPI_Win_free(&window);
	return MPI_Finalize();
}
