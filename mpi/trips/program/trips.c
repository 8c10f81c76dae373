/* trips [SECONDS [median]]: how long a message is on its way from one rank to the other, as lines
 * "8 bytes: 0.531 us". For two seconds, or as told, messages of all sizes go there
 * and back in batches of about a millisecond; half a round trip of the best batch
 * counts, so that what else the machine does matters little. With "median" the median batch
 * counts, so that a slow beginning shows. Of more than two ranks, the first talks to one on
 * another node if there is any, and the rest sleep. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SIZES = 3, BATCHES = 1 << 16 };

static double times[SIZES][BATCHES];

static int ascending(const void *a, const void *b)
{
	return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

static double batch(MPI_Comm pair, int rank, char *message, int bytes, int trips)
{
	const double start = MPI_Wtime();

	for (int i = 0; i < 2 * trips; i++) {
		if (i % 2 == rank)
			MPI_Send(message, bytes, MPI_CHAR, 1 - rank, 0, pair);
		else
			MPI_Recv(message, bytes, MPI_CHAR, 1 - rank, 0, pair, MPI_STATUS_IGNORE);
	}
	return (MPI_Wtime() - start) / (2 * trips);
}

/* Returns the communicator of the two ranks that talk, and MPI_COMM_NULL to the others. */
static MPI_Comm choose_pair(int rank, int size)
{
	char own[MPI_MAX_PROCESSOR_NAME] = "", first[MPI_MAX_PROCESSOR_NAME];
	int length, merit, best;
	MPI_Comm pair;

	if (size == 2)
		return MPI_COMM_WORLD;
	MPI_Get_processor_name(own, &length);
	memcpy(first, own, sizeof first);
	MPI_Bcast(first, sizeof first, MPI_CHAR, 0, MPI_COMM_WORLD);
	merit = strcmp(own, first) != 0 ? size + rank : rank;
	MPI_Allreduce(&merit, &best, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD);
	MPI_Comm_split(MPI_COMM_WORLD, rank == 0 || merit == best ? 0 : MPI_UNDEFINED, rank, &pair);
	return pair;
}

static void measure(MPI_Comm pair, double seconds, int median)
{
	const int bytes[SIZES] = { 8, 65536, 1048576 }, trips[SIZES] = { 200, 20, 3 };
	double took = 0, begin;
	char *message = calloc(1, bytes[SIZES - 1]);
	int rank, n = 0;

	if (message == NULL)
		MPI_Abort(MPI_COMM_WORLD, 2);
	MPI_Comm_rank(pair, &rank);
	begin = MPI_Wtime();
	for (; took < seconds && n < BATCHES; n++) {
		for (int s = 0; s < SIZES; s++)
			times[s][n] = batch(pair, rank, message, bytes[s], trips[s]);
		took = MPI_Wtime() - begin;
		MPI_Bcast(&took, 1, MPI_DOUBLE, 0, pair);
	}
	for (int s = 0; s < SIZES && rank == 0; s++) {
		qsort(times[s], (size_t)n, sizeof **times, ascending);
		printf("%d bytes: %.3f us\n", bytes[s], times[s][median ? n / 2 : 0] * 1e6);
	}
	if (rank == 0)
		printf("# time %.3f s\n", took);
	fflush(stdout);
	free(message);
}

/* A barrier that leaves the processor to others. */
static void sleep_until_all_arrive(void)
{
	MPI_Request barrier;
	int done;

	MPI_Ibarrier(MPI_COMM_WORLD, &barrier);
	while (MPI_Test(&barrier, &done, MPI_STATUS_IGNORE), !done)
		usleep(20000);
	MPI_Barrier(MPI_COMM_WORLD); /* they wake at different times */
}

int main(int argc, char **argv)
{
	MPI_Comm pair;
	int rank, size;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	if (size < 2)
		MPI_Abort(MPI_COMM_WORLD, 2);
	if ((pair = choose_pair(rank, size)) != MPI_COMM_NULL)
		measure(pair, argc > 1 ? atof(argv[1]) : 2, argc > 2);
	if (size > 2)
		sleep_until_all_arrive();
	usleep(100000); /* MPICH over TCP can hang if a rank finalizes while the other is still in a call */
	MPI_Finalize();
	return 0;
}
