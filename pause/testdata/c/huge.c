// Has N megabytes in huge pages, and changes every page of the first M again and again.
// SIGUSR1 changes one byte in each megabyte of the others, and is answered by a line, as SIGUSR2 is after a pass.
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static volatile sig_atomic_t asked;
static void on_signal(int s) { asked = s; }

int main(int argc, char **argv) {
	if (argc != 3) return 1;
	size_t all = (size_t)atol(argv[1]) << 20, hot = (size_t)atol(argv[2]) << 20;
	char *p = aligned_alloc(2 << 20, all);
	madvise(p, all, MADV_HUGEPAGE);
	memset(p, 1, all);
	signal(SIGUSR1, on_signal);
	signal(SIGUSR2, on_signal);
	printf("ready\n");
	fflush(stdout);
	for (unsigned long pass = 0;; pass++) {
		int sig = asked;
		for (size_t i = 0; i < hot; i += 4096) *(volatile unsigned long *)(p + i) = pass;
		if (sig) {
			asked = 0;
			for (size_t i = hot + 65536; sig == SIGUSR1 && i < all; i += 1 << 20) p[i]++;
			printf("done\n");
			fflush(stdout);
		}
		usleep(500);
	}
}
