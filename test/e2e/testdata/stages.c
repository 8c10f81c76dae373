/* stages GATES [stdin]: computes in three stages, and waits after stage N until the file GATES/N
 * exists. Each rank appends its results to a file that it keeps open, and writes a new file in each
 * stage. With "stdin", each stage takes a number from the standard input. */
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

static FILE *create(const char *kind, int number)
{
	char name[64];
	FILE *f;

	snprintf(name, sizeof name, "%s.%d", kind, number);
	if (!(f = fopen(name, "w")))
		MPI_Abort(MPI_COMM_WORLD, 2);
	return f;
}

int main(int argc, char **argv)
{
	char gate[4096];
	unsigned long value, sum, input = 0;
	int rank;
	FILE *log, *dump;

	setvbuf(stdin, NULL, _IONBF, 0); /* input stays unread across a checkpoint */
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	log = create("log", rank);
	value = rank + 1;
	for (int stage = 0; stage < 3; stage++) {
		if (argc > 2 && rank == 0 && scanf("%lu", &input) != 1)
			MPI_Abort(MPI_COMM_WORLD, 3);
		MPI_Allreduce(&value, &sum, 1, MPI_UNSIGNED_LONG, MPI_SUM, MPI_COMM_WORLD);
		value = value * 1000003 + sum + input;
		fprintf(log, "%lu\n", value);
		fflush(log);
		dump = create("dump", 10 * rank + stage);
		fprintf(dump, "%lu\n", value);
		fclose(dump);
		MPI_Barrier(MPI_COMM_WORLD);
		if (rank == 0)
			printf("stage %d: %lu\n", stage, value);
		fflush(stdout);
		snprintf(gate, sizeof gate, "%s/%d", argv[1], stage);
		while (access(gate, F_OK) != 0)
			usleep(20000);
	}
	MPI_Finalize();
	return fclose(log) != 0;
}
