/* reconnect: what it costs when all ranks close the wires of lampause's libfabric provider, as at
 * a checkpoint, and then need a connection to every other rank. It prints the time of such an
 * exchange with and without the closing: the slowest rank's, and the median of five. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

enum { TIMES = 5 };

/* Not MPI_Alltoall, which sends short messages through few neighbours. */
static void exchange(void)
{
	int rank, size;

	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	MPI_Request requests[2 * size];
	for (int i = 0; i < size; i++) {
		MPI_Irecv(NULL, 0, MPI_CHAR, i, 0, MPI_COMM_WORLD, &requests[i]);
		MPI_Isend(NULL, 0, MPI_CHAR, (rank + i) % size, 0, MPI_COMM_WORLD, &requests[size + i]);
	}
	for (int i = 0; i < 2 * size; i++)
		MPI_Wait(&requests[i], MPI_STATUS_IGNORE);
}

static int ascending(const void *a, const void *b)
{
	const double x = *(const double *)a, y = *(const double *)b;

	return (x > y) - (x < y);
}

static double median_ms(void (*before)(void))
{
	double slowest[TIMES];

	for (int i = 0; i < TIMES; i++) {
		exchange();
		MPI_Barrier(MPI_COMM_WORLD);
		const double start = MPI_Wtime();
		if (before)
			before();
		exchange();
		const double took = MPI_Wtime() - start;
		MPI_Allreduce(&took, &slowest[i], 1, MPI_DOUBLE, MPI_MAX, MPI_COMM_WORLD);
	}
	qsort(slowest, TIMES, sizeof *slowest, ascending);
	return slowest[TIMES / 2] * 1e3;
}

int main(int argc, char **argv)
{
	int rank;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	void (*reconnect)(void) = (void (*)(void))dlsym(RTLD_DEFAULT, "lampause_fabric_reconnect");
	if (reconnect == NULL) {
		fputs("reconnect: the provider is not loaded; use mpirun --fabric\n", stderr);
		MPI_Abort(MPI_COMM_WORLD, 2);
	}
	const double connected = median_ms(NULL), closed = median_ms(reconnect);
	if (rank == 0)
		printf("connected: %.4f ms\nclosed: %.4f ms\n", connected, closed);
	MPI_Finalize();
	return 0;
}
