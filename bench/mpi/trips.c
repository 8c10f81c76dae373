/* trips [SECONDS [median]]: how long a message is on its way from one rank to the other, as lines
 * "8 bytes: 0.531 us". For two seconds, or as told, messages of all sizes go there
 * and back in batches of about a millisecond; half a round trip of the best batch
 * counts, so that what else the machine does matters little. With "median" the median batch
 * counts, so that a slow beginning shows. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { SIZES = 3, BATCHES = 1 << 16 };

static double times[SIZES][BATCHES];

static int ascending(const void *a, const void *b)
{
	return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

static double batch(int rank, char *message, int bytes, int trips)
{
	const double start = MPI_Wtime();

	for (int i = 0; i < 2 * trips; i++) {
		if (i % 2 == rank)
			MPI_Send(message, bytes, MPI_CHAR, 1 - rank, 0, MPI_COMM_WORLD);
		else
			MPI_Recv(message, bytes, MPI_CHAR, 1 - rank, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
	}
	return (MPI_Wtime() - start) / (2 * trips);
}

int main(int argc, char **argv)
{
	const int bytes[SIZES] = { 8, 65536, 1048576 }, trips[SIZES] = { 200, 20, 3 };
	const double seconds = argc > 1 ? atof(argv[1]) : 2;
	double took = 0, begin;
	char *message = calloc(1, bytes[SIZES - 1]);
	int rank, size, n = 0;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	if (size != 2 || message == NULL)
		MPI_Abort(MPI_COMM_WORLD, 2);
	begin = MPI_Wtime();
	for (; took < seconds && n < BATCHES; n++) {
		for (int s = 0; s < SIZES; s++)
			times[s][n] = batch(rank, message, bytes[s], trips[s]);
		took = MPI_Wtime() - begin;
		MPI_Bcast(&took, 1, MPI_DOUBLE, 0, MPI_COMM_WORLD);
	}
	for (int s = 0; s < SIZES && rank == 0; s++) {
		qsort(times[s], (size_t)n, sizeof **times, ascending);
		printf("%d bytes: %.3f us\n", bytes[s], times[s][argc > 2 ? n / 2 : 0] * 1e6);
	}
	if (rank == 0)
		printf("# time %.3f s\n", took);
	fflush(stdout);
	usleep(100000); /* MPICH over TCP can hang if a rank finalizes while the other is still in a call */
	MPI_Finalize();
	return 0;
}
