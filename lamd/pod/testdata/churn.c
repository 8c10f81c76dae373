// Rewrites its memory again and again: churn DIR MB [shared]. It runs from when DIR/begin exists until DIR/end does.
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

int main(int argc, char **argv) {
	if (argc < 3 || chdir(argv[1])) return 1;
	while (access("begin", F_OK)) usleep(1000);
	size_t size = (size_t)atol(argv[2]) << 20;
	volatile unsigned char *mem = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_ANONYMOUS | (argc > 3 ? MAP_SHARED : MAP_PRIVATE), -1, 0);
	for (unsigned round = 0; access("end", F_OK); round++) {
		for (size_t i = 0; i < size; i += 4096)
			if (mem[i]++ != (unsigned char)round) return 2;
		if (round == 0) puts("full"), fflush(stdout);
	}
	return 0;
}
