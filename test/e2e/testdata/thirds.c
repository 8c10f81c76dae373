/* A library for LD_PRELOAD that holds a program after one and two thirds of its communication.
 * Rank 0 counts its calls, and prints "# calls N" at the end. With that number in $CALLS, it
 * prints "# stage 0" and "# stage 1" on the way, and waits for the files $GATES/0 and $GATES/1.
 * The other ranks then wait inside MPI, with messages under way. The calls are also spread over
 * a second at least, so that random faults hit some on any machine. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static long calls;

static void count(void)
{
	static int stage;
	const char *all = getenv("CALLS");
	char gate[4096];
	int rank;

	PMPI_Comm_rank(MPI_COMM_WORLD, &rank);
	if (rank != 0)
		return;
	calls++;
	if (all)
		usleep(1000000 / atol(all));
	if (all && stage < 2 && 3 * calls > atol(all) * (stage + 1)) {
		printf("# stage %d\n", stage);
		fflush(stdout);
		snprintf(gate, sizeof gate, "%s/%d", getenv("GATES"), stage++);
		while (access(gate, F_OK) != 0)
			usleep(20000);
	}
}

int MPI_Barrier(MPI_Comm comm)
{
	count();
	return PMPI_Barrier(comm);
}

int MPI_Allreduce(const void *out, void *in, int n, MPI_Datatype type, MPI_Op op, MPI_Comm comm)
{
	count();
	return PMPI_Allreduce(out, in, n, type, op, comm);
}

int MPI_Send(const void *out, int n, MPI_Datatype type, int to, int tag, MPI_Comm comm)
{
	count();
	return PMPI_Send(out, n, type, to, tag, comm);
}

int MPI_Sendrecv(const void *out, int outs, MPI_Datatype outtype, int to, int outtag, void *in, int ins,
		 MPI_Datatype intype, int from, int intag, MPI_Comm comm, MPI_Status *status)
{
	count();
	return PMPI_Sendrecv(out, outs, outtype, to, outtag, in, ins, intype, from, intag, comm, status);
}

int MPI_Finalize(void)
{
	if (calls)
		printf("# calls %ld\n", calls);
	return PMPI_Finalize();
}
