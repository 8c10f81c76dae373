// The first thread ends, another one goes on.
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static void *rest(void *arg) {
	puts("ready");
	fflush(stdout);
	for (;;) pause();
	return arg;
}

int main(void) {
	pthread_t t;
	pthread_create(&t, NULL, rest, NULL);
	pthread_exit(NULL);
}
