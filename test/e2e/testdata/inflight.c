/* inflight GATES: like stages.c on two ranks, but each has messages of the other on their way while it waits. */
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

enum { MESSAGES = 8, WORDS = 100 }; /* small enough to be sent at once */

int main(int argc, char **argv)
{
	char name[4096];
	unsigned long value, out[MESSAGES][WORDS], in[WORDS];
	MPI_Request sends[MESSAGES];
	int rank;
	FILE *log;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	snprintf(name, sizeof name, "log.%d", rank);
	if (!(log = fopen(name, "w")))
		MPI_Abort(MPI_COMM_WORLD, 2);
	value = rank + 1;
	for (int stage = 0; stage < 3; stage++) {
		MPI_Barrier(MPI_COMM_WORLD);
		for (int m = 0; m < MESSAGES; m++) {
			for (int i = 0; i < WORDS; i++)
				out[m][i] = value = value * 1000003 + i;
			MPI_Isend(out[m], WORDS, MPI_UNSIGNED_LONG, !rank, 0, MPI_COMM_WORLD, &sends[m]);
		}
		if (rank == 0)
			printf("stage %d: %lu\n", stage, value);
		fflush(stdout);
		snprintf(name, sizeof name, "%s/%d", argv[1], stage);
		while (access(name, F_OK) != 0)
			usleep(20000);
		for (int m = 0; m < MESSAGES; m++) {
			MPI_Recv(in, WORDS, MPI_UNSIGNED_LONG, !rank, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
			for (int i = 0; i < WORDS; i++)
				value = value * 31 + in[i];
		}
		MPI_Waitall(MESSAGES, sends, MPI_STATUSES_IGNORE);
		fprintf(log, "%lu\n", value);
		fflush(log);
	}
	MPI_Finalize();
	return fclose(log) != 0;
}
