/* scribe WRITES FILES: in its working directory, which must be empty, makes so many unbuffered
 * WRITES of 64 bytes to a new file that is open for update, as Fortran and HDF5 open theirs,
 * and then creates so many FILES of one byte. It prints "# writes SECONDS files SECONDS". */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static double now(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static void fill(const char *name, int mode, long writes, size_t bytes)
{
	static const char record[64] = "x";
	const int fd = open(name, mode | O_CREAT, 0644);
	int good = fd >= 0;

	for (long i = 0; good && i < writes; i++)
		good = write(fd, record, bytes) == (ssize_t)bytes;
	if (!good || close(fd) != 0) {
		perror(name);
		exit(2);
	}
}

int main(int argc, char **argv)
{
	const long writes = argc > 1 ? atol(argv[1]) : 1000, files = argc > 2 ? atol(argv[2]) : 100;
	const double begin = now();
	char name[32];

	fill("updated", O_RDWR, writes, 64);
	const double between = now();
	for (long i = 0; i < files; i++) {
		snprintf(name, sizeof name, "%ld", i);
		fill(name, O_WRONLY | O_TRUNC, 1, 1);
	}
	printf("# writes %.6f files %.6f\n", between - begin, now() - between);
	return 0;
}
