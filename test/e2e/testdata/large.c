// large STEPS HURRY: ranks make one file of 80 MiB through MPI-IO, and change a few places of it
// again and again, some of them in the same block. What a step writes depends on what is there.
// Steps are slow until there is a file HURRY.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MIB = 1 << 20, SIZE = 80, PLACES = 8 };

static char part[MIB];

int main(int argc, char **argv)
{
	int rank, ranks, steps = atoi(argv[1]);
	unsigned long v = 0, all = 0;
	MPI_File f;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &ranks);
	MPI_File_set_errhandler(MPI_FILE_NULL, MPI_ERRORS_ARE_FATAL);
	MPI_File_open(MPI_COMM_WORLD, "large", MPI_MODE_RDWR | MPI_MODE_CREATE, MPI_INFO_NULL, &f);
	for (int i = rank; i < SIZE; i += ranks) {
		memset(part, i + 1, MIB);
		MPI_File_write_at(f, (MPI_Offset)i * MIB, part, MIB, MPI_CHAR, MPI_STATUS_IGNORE);
	}
	for (int i = 0; i < steps; i++) {
		MPI_Offset at = (MPI_Offset)(i % PLACES) * 3 * MIB + 10000 + rank * sizeof v;
		MPI_Barrier(MPI_COMM_WORLD);
		MPI_File_read_at(f, at, &v, 1, MPI_UNSIGNED_LONG, MPI_STATUS_IGNORE);
		v = v * 31 + i;
		MPI_File_write_at(f, at, &v, 1, MPI_UNSIGNED_LONG, MPI_STATUS_IGNORE);
		if (access(argv[2], F_OK))
			usleep(200000);
	}
	MPI_File_close(&f);
	MPI_Reduce(&v, &all, 1, MPI_UNSIGNED_LONG, MPI_BXOR, 0, MPI_COMM_WORLD);
	if (rank == 0)
		printf("%d ranks, %lx\n", ranks, all);
	MPI_Finalize();
	return 0;
}
