// Each rank prints its place in the job. With "abort CODE" or "exit CODE" the last rank ends that way while
// the others wait; with "await FILE" all wait for the file.
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// Waits for all ranks outside of MPI. Over TCP and under a plain launcher, MPICH 4.0 hangs if one rank calls
// MPI_Finalize while another is still in its last call.
static void meet(int rank, int size) {
	char name[] = "ended.XXXXXX";
	if (rank == 0)
		close(mkstemp(name));
	MPI_Bcast(name, sizeof name, MPI_CHAR, 0, MPI_COMM_WORLD);
	int fd = open(name, O_WRONLY | O_APPEND);
	if (write(fd, "x", 1) != 1)
		abort();
	while (lseek(fd, 0, SEEK_END) < size)
		usleep(10000);
}

int main(int argc, char **argv) {
	int rank, size, sum, local;
	MPI_Comm node;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &node);
	MPI_Comm_size(node, &local);
	if (argc == 3 && strcmp(argv[1], "await") == 0) {
		if (rank == 0) {
			puts("waiting");
			fflush(stdout);
		}
		while (access(argv[2], F_OK) != 0)
			usleep(50000);
	} else if (argc == 3) {
		while (rank < size - 1)
			pause();
		if (strcmp(argv[1], "abort") == 0)
			MPI_Abort(MPI_COMM_WORLD, atoi(argv[2]));
		exit(atoi(argv[2]));
	}
	MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
	printf("task %s is rank %d of %d, %d here, sum %d\n", getenv("SLURM_PROCID"), rank, size, local, sum);
	if (local < size)
		meet(rank, size);
	return MPI_Finalize();
}
