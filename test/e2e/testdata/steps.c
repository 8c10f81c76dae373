// steps STEPS [GATES]: in each step the ranks exchange a sum, append to a log, update a shared file
// in place and replace a dump. What a step writes depends on what the files hold, so one that is done
// twice shows in the output. With GATES, step N waits for the file GATES/N.
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void check(int ok, const char *what)
{
	if (!ok) {
		perror(what);
		MPI_Abort(MPI_COMM_WORLD, 3);
	}
}

int main(int argc, char **argv)
{
	int rank;
	char name[4096];
	unsigned long sum = 1;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	snprintf(name, sizeof name, "log.%d", rank);
	int log = open(name, O_WRONLY | O_CREAT | O_APPEND, 0644), field = open("field", O_RDWR | O_CREAT, 0644);
	check(log >= 0 && field >= 0, "open");
	for (int step = 1; step <= atoi(argv[1]); step++) {
		if (argc > 2)
			for (snprintf(name, sizeof name, "%s/%d", argv[2], step); access(name, F_OK);)
				usleep(2000);
		unsigned long mine = 0;
		check(pread(field, &mine, sizeof mine, rank * sizeof mine) >= 0, "read");
		mine = mine * 31 + sum + rank + step;
		check(pwrite(field, &mine, sizeof mine, rank * sizeof mine) == sizeof mine, "write");
		check(dprintf(log, "%d %lx\n", step, mine) > 0, "log");

		snprintf(name, sizeof name, "dump.%d.%d", rank, step);
		FILE *dump = fopen(name, "wx");
		check(dump && fprintf(dump, "%lx\n", mine) > 0 && !fclose(dump), name);
		snprintf(name, sizeof name, "dump.%d.%d", rank, step - 3);
		check(step <= 3 || !unlink(name), name);

		MPI_Allreduce(&mine, &sum, 1, MPI_UNSIGNED_LONG, MPI_SUM, MPI_COMM_WORLD);
		if (rank == 0) {
			printf("step %d: %lx\n", step, sum);
			fflush(stdout);
		}
	}
	MPI_Finalize();
	return 0;
}
