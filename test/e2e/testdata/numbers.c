/* numbers END: appends numbers to log.RANK, which stays open, until the file END exists.
   It has no signal handler, so it is not traced and runs while pod-init is stopped. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h> // unlike access(2), it does not wait for an init that is stopped
#include <unistd.h>

int main(int argc, char **argv) {
	char name[64];
	snprintf(name, sizeof name, "log.%s", getenv("PMI_RANK"));
	FILE *log = fopen(name, "a");
	if (argc != 2 || !log)
		return 1;
	for (int i = 0; statvfs(argv[1], &(struct statvfs){0}) != 0; i++) {
		fprintf(log, "%d\n", i);
		fflush(log);
		usleep(50000);
	}
	return 0;
}
