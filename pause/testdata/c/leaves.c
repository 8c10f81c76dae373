// leaves id|lock: a thread ends at the gate, and the process stays. With "lock", the word that the
// kernel clears at the thread's end does not hold its id.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "gate.h"

static int lock;

static void *thread(void *word) {
	if (!strcmp(word, "lock")) syscall(SYS_set_tid_address, &lock);
	puts("ready");
	fflush(stdout);
	gate();
	return NULL;
}

int main(int argc, char **argv) {
	pthread_t t;
	if (argc != 2 || pthread_create(&t, NULL, thread, argv[1])) return 2;
	for (;;) pause();
}
