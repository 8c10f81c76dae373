/* spawn STEPS: a ring whose ranks start another process every 60 steps, which
 * computes with them and ends. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void child(MPI_Comm parents)
{
	unsigned long x, y;

	MPI_Bcast(&x, 1, MPI_UNSIGNED_LONG, 0, parents);
	y = x * 3 + 1;
	MPI_Reduce(&y, NULL, 1, MPI_UNSIGNED_LONG, MPI_SUM, 0, parents);
	MPI_Comm_disconnect(&parents);
}

static unsigned long ask(char *program, int rank, unsigned long x)
{
	const int root = rank == 0 ? MPI_ROOT : MPI_PROC_NULL;
	unsigned long answer = 0;
	MPI_Comm children;

	MPI_Comm_spawn(program, MPI_ARGV_NULL, 1, MPI_INFO_NULL, 0, MPI_COMM_WORLD, &children, MPI_ERRCODES_IGNORE);
	MPI_Bcast(&x, 1, MPI_UNSIGNED_LONG, root, children);
	MPI_Reduce(NULL, &answer, 1, MPI_UNSIGNED_LONG, MPI_SUM, root, children);
	MPI_Comm_disconnect(&children);
	return answer;
}

int main(int argc, char **argv)
{
	MPI_Comm parents;
	int rank, size;
	unsigned long x, y;

	MPI_Init(&argc, &argv);
	MPI_Comm_get_parent(&parents);
	if (parents != MPI_COMM_NULL) {
		child(parents);
		return MPI_Finalize();
	}
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	x = (unsigned long)rank + 1;
	for (int s = 1; s <= atoi(argv[1]); s++) {
		MPI_Sendrecv(&x, 1, MPI_UNSIGNED_LONG, (rank + 1) % size, 0, &y, 1, MPI_UNSIGNED_LONG,
			     (rank + size - 1) % size, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
		x = y * 6364136223846793005UL + 1442695040888963407UL;
		usleep(20000);
		if (s % 60 == 0) {
			const unsigned long answer = ask(argv[0], rank, x);

			if (rank == 0)
				printf("step %d answer %lu\n", s, answer);
		}
	}
	return MPI_Finalize();
}
