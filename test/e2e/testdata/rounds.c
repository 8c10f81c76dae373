/* rounds FILE: all ranks exchange a number every 5 ms, until FILE exists. They sleep in between. */
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	int rank, over = 0;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	for (long round = 0; !over; round++) {
		int found = access(argv[1], F_OK) == 0;
		MPI_Request request;
		MPI_Iallreduce(&found, &over, 1, MPI_INT, MPI_MAX, MPI_COMM_WORLD, &request);
		for (int done = 0; !done; usleep(5000))
			MPI_Test(&request, &done, MPI_STATUS_IGNORE);
		if (rank == 0 && (round == 3 || over)) {
			puts(over ? "over" : "connected");
			fflush(stdout);
		}
	}
	return MPI_Finalize();
}
