/* A library for LD_PRELOAD that gives an application of Open MPI the stages of stages.c: after
 * every 200 calls of MPI_Sendrecv, three times, rank 0 waits until the file $GATES/N exists.
 * The other ranks then wait inside MPI, with messages under way. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int MPI_Sendrecv(const void *out, int outs, MPI_Datatype outtype, int to, int outtag, void *in, int ins,
		 MPI_Datatype intype, int from, int intag, MPI_Comm comm, MPI_Status *status)
{
	static int calls, stage;
	char gate[4096];
	int rank;

	PMPI_Comm_rank(MPI_COMM_WORLD, &rank);
	if (rank == 0 && stage < 3 && ++calls % 200 == 0) {
		dprintf(1, "stage %d\n", stage);
		snprintf(gate, sizeof gate, "%s/%d", getenv("GATES"), stage++);
		while (access(gate, F_OK) != 0)
			usleep(20000);
	}
	return PMPI_Sendrecv(out, outs, outtype, to, outtag, in, ins, intype, from, intag, comm, status);
}
