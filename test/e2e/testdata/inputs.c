/* inputs GATES: reads a byte of each input in every stage, and then waits until GATES/STAGE exists.
 * "update" is opened for writing too, as by Fortran's OPEN; "closed" is closed after stage 1. */
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	char name[4096], text[4] = "";
	int fd[] = {open("read", O_RDONLY), open("update", O_RDWR), open("closed", O_RDONLY)}, rank, log;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	snprintf(name, sizeof name, "log.%d", rank);
	log = open(name, O_WRONLY | O_CREAT | O_TRUNC, 0644);
	for (int stage = 0; stage < 4; stage++) {
		for (int i = 0; i < 3; i++)
			if (read(fd[i], text + i, 1) != 1)
				text[i] = '-';
		if (stage == 1) {
			close(fd[2]);
			fd[2] = -1;
		}
		dprintf(log, "%s ", text);
		MPI_Barrier(MPI_COMM_WORLD);
		if (rank == 0)
			dprintf(1, "stage %d\n", stage);
		snprintf(name, sizeof name, "%s/%d", argv[1], stage);
		while (access(name, F_OK))
			usleep(10000);
	}
	MPI_Finalize();
	return 0;
}
