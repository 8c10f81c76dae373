// chorus GATES ACTS LINES: in each act every rank prints LINES numbered lines and as many that are all
// equal, to stdout and stderr. Act N waits for the file GATES/N, and so does the end, as act ACTS.
// The ranks take turns, from the last to the first once GATES/reverse exists.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void barrier(void)
{
	MPI_Request all;
	int done;
	MPI_Ibarrier(MPI_COMM_WORLD, &all);
	while (MPI_Test(&all, &done, MPI_STATUS_IGNORE), !done)
		usleep(2000);
}

int main(int argc, char **argv)
{
	int rank, size;
	char name[4096];
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	for (int act = 0;; act++) {
		for (snprintf(name, sizeof name, "%s/%d", argv[1], act); access(name, F_OK);)
			usleep(5000);
		if (act == atoi(argv[2]))
			break;
		snprintf(name, sizeof name, "%s/reverse", argv[1]);
		int mine = access(name, F_OK) ? rank : size - 1 - rank;
		for (int turn = 0; turn < size; turn++) {
			barrier();
			for (int i = 0; turn == mine && i < atoi(argv[3]); i++)
				for (int fd = 1; fd <= 2; fd++)
					dprintf(fd, "> rank %d act %d line %d\n> refrain\n", rank, act, i);
		}
	}
	MPI_Finalize();
	return 0;
}
