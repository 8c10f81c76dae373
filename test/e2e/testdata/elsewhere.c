/* elsewhere GATES OUTSIDE [clash]: changes files inside and outside of the working directory between the
 * gates a and b, then prints how many of them are wrong. With clash it also does what cannot be rolled back. */
#include <fcntl.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { MANY = 150, SIZE = 512 << 10 };

static void need(int ok, const char *what) {
	if (!ok) {
		perror(what);
		exit(3);
	}
}

static int opened(const char *dir, const char *name, int flags) {
	char path[4096];
	snprintf(path, sizeof path, "%s/%s", dir, name);
	int fd = open(path, flags | O_CREAT, 0644);
	need(fd >= 0, path);
	return fd;
}

static void gate(const char *dir, const char *name) {
	char path[4096];
	snprintf(path, sizeof path, "%s/%s", dir, name);
	printf("at %s\n", name);
	fflush(stdout);
	while (access(path, F_OK))
		usleep(20000);
}

static void line(int fd) { need(write(fd, "job\n", 4) == 4, "write"); }

static int counter(const char *dir, const char *name) {
	int fd = opened(dir, name, O_RDWR);
	need(!ftruncate(fd, SIZE), name);
	return fd;
}

static int raised(int fd) {
	char n;
	need(pread(fd, &n, 1, 9999) == 1, "pread");
	n++;
	need(pwrite(fd, &n, 1, 9999) == 1, "pwrite");
	return n;
}

int main(int argc, char **argv) {
	MPI_Init(&argc, &argv);
	const char *out = argv[2];
	opened(out, "database", O_RDWR);
	int results = opened(out, "results", O_WRONLY | O_APPEND), log = opened(out, "log", O_WRONLY | O_APPEND);
	int output = opened(out, "output", O_WRONLY | O_TRUNC), updated = counter(out, "updated");
	int linked = counter("scratch", "counter"), many[MANY], wrong = 0, fd = counter(".", "mapped");
	char name[16], *map = mmap(NULL, 4096, PROT_READ, MAP_SHARED, fd, 0);
	need(map != MAP_FAILED && !close(fd), "mmap");
	for (int i = 0; i < MANY; i++) {
		snprintf(name, sizeof name, "f%d", i);
		many[i] = counter(".", name);
	}
	line(log);
	line(output);
	gate(argv[1], "a");

	line(log);
	line(output);
	line(opened(out, "claim", O_WRONLY | O_EXCL));
	need(!mprotect(map, 4096, PROT_READ | PROT_WRITE), "mprotect");
	wrong += ++*map != 1;
	wrong += raised(linked) != 1;
	for (int i = 0; i < MANY; i++)
		wrong += raised(many[i]) != 1;
	close(many[0]); // frees a number whose writes are announced
	line(opened(out, "later", O_WRONLY | O_APPEND));
	if (argc > 3) {
		line(results);
		raised(updated);
	}
	gate(argv[1], "b");
	printf("%d wrong\n", wrong);
	return MPI_Finalize();
}
