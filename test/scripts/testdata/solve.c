// solve NAME [STATUS]: a simulation with the file habits of real ones; with -DWITH_MPI, a parallel one.
// It reads INPUT and state if they exist, and standard input with SOLVE_STDIN set. It replaces state, writes
// OUT and dump.NAME.STEP, appends to history, and prints every step.
//
// On its way it passes the points NAME.1, NAME.2 and NAME.3. It waits there while $HOLDS has a symbolic link
// of that name, and shows so by taking the link's target as its process name: that writes no file. Only
// rank 0 shows it, as the others arrive before the step's output is written.
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>
#ifdef WITH_MPI
#include <mpi.h>
#endif

enum { MODULUS = 1000003, STEPS = 8 };

static void hold(const char *name, int point, int rank)
{
	char link[4096], target[16] = "";

	snprintf(link, sizeof link, "%s/%s.%d", getenv("HOLDS"), name, point);
	while (readlink(link, target, sizeof target - 1) > 0) {
		if (rank == 0)
			prctl(PR_SET_NAME, target);
		usleep(50000);
	}
	prctl(PR_SET_NAME, "solve");
}

static long absorb(long value, FILE *from)
{
	if (!from)
		return value;
	for (int c; (c = getc(from)) != EOF;)
		value = (value * 131 + c) % MODULUS;
	fclose(from);
	return value;
}

static FILE *must_open(const char *path, const char *mode)
{
	FILE *f = fopen(path, mode);

	if (!f) {
		perror(path);
		exit(2);
	}
	return f;
}

static void store(const char *path, const char *mode, long value)
{
	FILE *f = must_open(path, mode);

	fprintf(f, "%ld\n", value);
	fclose(f);
}

// A barrier without MPI. Over TCP, MPICH 4.0 hangs under any plain launcher if one rank calls
// MPI_Finalize while another is still in its last call.
void meet(const char *name, int rank, int size)
{
	char path[4096];

	snprintf(path, sizeof path, "ended.%s.%d", name, rank);
	store(path, "w", rank);
	for (int other = 0; other < size; other++) {
		snprintf(path, sizeof path, "ended.%s.%d", name, other);
		while (access(path, F_OK))
			usleep(10000);
	}
}

int main(int argc, char **argv)
{
	const char *name = argv[1];
	int rank = 0, size = 1;
	long value = 0;
	char dump[4096];
	FILE *out = NULL;

#ifdef WITH_MPI
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
#endif
	if (rank == 0) {
		value = absorb(absorb(name[0], fopen("INPUT", "r")), getenv("SOLVE_STDIN") ? stdin : NULL);
		out = must_open("OUT", "w");
	}
	for (int step = 1; step <= STEPS; step++) {
		value = rank == 0 ? absorb(value + step, fopen("state", "r")) : value + rank;
#ifdef WITH_MPI
		MPI_Allreduce(MPI_IN_PLACE, &value, 1, MPI_LONG, MPI_SUM, MPI_COMM_WORLD);
#endif
		value %= MODULUS;
		if (rank == 0) {
			snprintf(dump, sizeof dump, "dump.%s.%d", name, step);
			store(dump, "w", value);
			store("history", "a", value);
			store("state.new", "w", value);
			rename("state.new", "state");
			fprintf(out, "energy %ld\n", value);
			printf("%s on %d: step %d: %ld\n", name, size, step, value);
			fflush(NULL);
		}
		if (step % 2 == 0 && step < STEPS)
			hold(name, step / 2, rank);
	}
#ifdef WITH_MPI
	meet(name, rank, size);
	MPI_Finalize();
#endif
	return argc > 2 ? atoi(argv[2]) : 0;
}
