// turn STEPS MICROSECONDS [FILE]: ranks that take turns in sleeping and summing up; every
// sum depends on all before. Each rank adds its own to FILE.RANK, and the first one prints
// them, ten in a line. BALLAST in the environment is how many MB of memory go into the sums.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	int size, rank, steps = atoi(argv[1]);
	long mine, all;
	char name[4096];
	FILE *log = NULL;
	size_t ballast = getenv("BALLAST") ? (size_t)atoi(getenv("BALLAST")) << 20 : 0;
	unsigned char *memory = malloc(ballast + 1);

	// Before MPI_Init, so that no checkpoint finds the program smaller than it will be.
	for (size_t i = 0; i < ballast; i++)
		memory[i] = i * 2654435761u >> 13;
	MPI_Init(&argc, &argv);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	mine = rank;
	if (argc > 3) {
		snprintf(name, sizeof name, "%s.%d", argv[3], rank);
		log = fopen(name, "w");
	}
	for (int i = 0; i < steps; i++) {
		if (access("hurry", F_OK)) // as long as nobody makes that file
			usleep(atoi(argv[2]));
		mine = (mine * 31 + i) % 1000003;
		MPI_Allreduce(&mine, &all, 1, MPI_LONG, MPI_SUM, MPI_COMM_WORLD);
		mine = (mine + all) % 1000003;
		if (ballast) {
			unsigned char *here = memory + mine * 4099 % ballast;
			mine += *here;
			*here += i;
		}
		if (log) {
			fprintf(log, "%d %ld\n", i, mine);
			fflush(log);
		}
		if (log && rank == 0) {
			printf("%ld%c", mine, i % 10 == 9 ? '\n' : ' ');
			fflush(stdout);
		}
	}
	if (rank == 0)
		printf("%d ranks: %ld\n", size, mine);
	MPI_Finalize();
	return 0;
}
