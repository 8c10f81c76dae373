// A subreaper with one child, which has 8 MB. It looks for other children until SIGTERM, and exits
// with 1 when there was one, or when it is no subreaper any more.
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

static volatile sig_atomic_t end;
static void on_term(int s) { (void)s; end = 1; }

int main(void) {
	prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0);
	signal(SIGTERM, on_term);
	pid_t child = fork();
	if (child == 0) {
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		char *volatile p = malloc(8 << 20);
		memset(p, 1, 8 << 20);
		printf("ready\n");
		fflush(stdout);
		for (;;) pause();
	}
	for (; !end; usleep(100)) {
		int reaps = 0, pid;
		prctl(PR_GET_CHILD_SUBREAPER, &reaps, 0, 0, 0);
		if (!reaps) return fprintf(stderr, "no subreaper\n"), 1;
		FILE *f = fopen("/proc/thread-self/children", "r");
		while (fscanf(f, "%d", &pid) == 1)
			if (pid != child) return fprintf(stderr, "another child\n"), 1;
		fclose(f);
	}
	return 0;
}
