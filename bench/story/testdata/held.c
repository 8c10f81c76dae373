/* held HOLD: writes a number that all ranks have made to the file "tokens", 20 times in two
 * seconds. Then it does not end as long as the file HOLD is there, so that a test decides
 * which events it lives to see, however slow the machine is. */
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	unsigned long token = 1;
	int rank, held = 1;
	FILE *out = NULL;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	if (argc != 2 || (rank == 0 && !(out = fopen("tokens", "a"))))
		MPI_Abort(MPI_COMM_WORLD, 2);
	for (int step = 0; step < 20; step++) {
		usleep(100000);
		token = token * 31 + rank;
		MPI_Allreduce(MPI_IN_PLACE, &token, 1, MPI_UNSIGNED_LONG, MPI_SUM, MPI_COMM_WORLD);
		if (out) {
			fprintf(out, "%lu\n", token);
			fflush(out);
		}
	}
	while (held) {
		usleep(100000);
		held = access(argv[1], F_OK) == 0;
		MPI_Bcast(&held, 1, MPI_INT, 0, MPI_COMM_WORLD);
	}
	return MPI_Finalize();
}
