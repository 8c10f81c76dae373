// Takes more memory step by step: grow DIR MB... Step N begins when the file DIR/N exists.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

char *volatile kept;

int main(int argc, char **argv) {
	for (int step = 1; step + 1 < argc; step++) {
		char gate[4096];
		snprintf(gate, sizeof gate, "%s/%d", argv[1], step);
		while (access(gate, F_OK)) usleep(1000);
		size_t size = (size_t)atol(argv[step + 1]) << 20;
		kept = malloc(size);
		memset(kept, step, size);
		printf("step %d\n", step);
		fflush(stdout);
	}
	return 0;
}
