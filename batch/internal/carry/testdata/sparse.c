/* Maps two sparse files, and adds to another page of them before each gate. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { STRIDE = 4 << 20, SIZE = 3 * STRIDE + 100 };

int main(int argc, char **argv)
{
	char *map[2];

	for (int i = 0; i < 2; i++) {
		const int fd = argc == 3 ? open(argv[i + 1], O_RDWR | O_CREAT, 0644) : -1;

		if (ftruncate(fd, SIZE) || (map[i] = mmap(NULL, SIZE, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0)) == MAP_FAILED)
			return 1;
		close(fd);
	}
	for (int at = 0; at < SIZE; at += STRIDE) {
		printf("%d %d\n", ++map[0][at], ++map[1][at]);
		if (system(at < 3 * STRIDE ? "gate 1" : "gate 2"))
			return 1;
	}
	return 0;
}
