/* sockets COUNT: each rank of the first of two nodes makes COUNT connections to a rank of the second, and sends a
 * byte on each. When all have arrived, rank 0 ticks (tick.h) until the job is killed. No MPI is used, as it would poll. */
#include <fcntl.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "tick.h"

enum { FIRST_PORT = 7000, NAP_US = 50000 };

static void need(int ok, const char *what)
{
	if (!ok) {
		perror(what);
		exit(1);
	}
}

/* meet makes the file of an event of a pair of ranks, or waits for it. */
static void meet(const char *event, int pair, int make)
{
	char name[32];

	snprintf(name, sizeof name, "%s.%d", event, pair);
	if (make)
		need(close(creat(name, 0600)) == 0, name);
	while (access(name, F_OK) != 0)
		usleep(NAP_US);
}

int main(int argc, char **argv)
{
	const int rank = atoi(getenv("PMI_RANK")), pairs = atoi(getenv("PMI_SIZE")) / 2, pair = rank % pairs, serves = rank >= pairs;
	const int listener = serves ? socket(AF_INET, SOCK_STREAM, 0) : -1, count = argc > 1 ? atoi(argv[1]) : 1;
	struct addrinfo *at, hints = { .ai_family = AF_INET };
	struct rlimit files;
	char host[65], port[16], byte = 0;

	need(getrlimit(RLIMIT_NOFILE, &files) == 0 && gethostname(host, sizeof host) == 0, "start");
	files.rlim_cur = files.rlim_max;
	need(setrlimit(RLIMIT_NOFILE, &files) == 0, "setrlimit");
	host[strlen(host) - 1] = '1'; /* lam-jJOB-p1 */
	snprintf(port, sizeof port, "%d", FIRST_PORT + pair);
	need(getaddrinfo(host, port, &hints, &at) == 0, host);
	if (serves)
		need(bind(listener, at->ai_addr, at->ai_addrlen) == 0 && listen(listener, count) == 0, "listen");
	meet("listens", pair, serves);
	for (int i = 0; i < count; i++) {
		const int fd = serves ? accept(listener, NULL, NULL) : socket(AF_INET, SOCK_STREAM, 0);

		if (serves)
			need(read(fd, &byte, 1) == 1, "accept");
		else
			need(connect(fd, at->ai_addr, at->ai_addrlen) == 0 && write(fd, &byte, 1) == 1, "connect");
	}
	for (int k = pair; k < pairs; k++)
		meet("done", k, serves && k == pair);
	for (long step = 0; rank == 0; step++) {
		tick(step);
		usleep(NAP_US);
	}
	for (;;)
		pause();
}
