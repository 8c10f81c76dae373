// An MPI program for a container: it counts in open and mapped files in /mnt, between two gates in /opt.
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

static int rank;

static void gate(const char *name) {
	char path[32];
	MPI_Barrier(MPI_COMM_WORLD);
	if (rank == 0) printf("at %s\n", name);
	fflush(stdout);
	snprintf(path, sizeof path, "/opt/%s", name);
	while (access(path, F_OK)) usleep(50000);
}

static int count_file(const char *kind) {
	char path[32];
	snprintf(path, sizeof path, "/mnt/%s.%d", kind, rank);
	int fd = open(path, O_RDWR | O_CREAT, 0644);
	if (fd < 0 || write(fd, "0", 1) != 1) MPI_Abort(MPI_COMM_WORLD, 1);
	return fd;
}

int main(int argc, char **argv) {
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	int fd = count_file("written"), sum;
	char *shared = mmap(NULL, 1, PROT_READ | PROT_WRITE, MAP_SHARED, count_file("mapped"), 0);
	char *view = mmap(NULL, 1, PROT_READ, MAP_SHARED, fd, 0);
	gate("a");
	char next = *view + 1;
	if (pwrite(fd, &next, 1, 0) != 1) return 1;
	++*shared;
	gate("b");
	int mine = *view - '0' + *shared - '0';
	MPI_Reduce(&mine, &sum, 1, MPI_INT, MPI_SUM, 0, MPI_COMM_WORLD);
	if (rank == 0) printf("sum %d\n", sum);
	return MPI_Finalize();
}
