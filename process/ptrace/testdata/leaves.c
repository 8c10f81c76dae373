// leaves: one of three threads waits for a byte of input. At "x" it runs the program again, else it exits.
// With an argument that is the last thread, else the first.
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static char *self;

static void *run(void *leaves) {
	while (!leaves) pause();
	dprintf(1, "ready\n");
	if (getchar() == 'x') execl(self, self, NULL);
	_exit(0);
}

int main(int argc, char **argv) {
	pthread_t t;
	self = argv[0];
	if (pthread_create(&t, NULL, run, NULL) || pthread_create(&t, NULL, run, argv[1])) return 2;
	run(argc == 1 ? self : NULL);
}
