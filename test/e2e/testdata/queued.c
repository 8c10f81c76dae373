// queued GATES: clients wait in the queue of a listener whose rank is busy until the gates a and b open. A gate opens when its
// file exists. The last rank also begins the first reduction, so that Open MPI's own connection waits likewise.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <mpi.h>
#include <netdb.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { OPEN, HALF_CLOSED, CLOSED };
static const struct {
	int size, state;
} clients[] = { { 5, OPEN }, { 0, OPEN }, { 7, CLOSED }, { 0, CLOSED }, { 9, HALF_CLOSED }, { 150000, OPEN }, { 150000, CLOSED } };
enum { CLIENTS = sizeof clients / sizeof *clients };
static char bytes[160000], got[160000];

static void await(const char *file)
{
	while (access(file, F_OK))
		usleep(20000);
}

static void gate(const char *name)
{
	printf("at %s\n", name);
	fflush(stdout);
	await(name);
}

static void ignore(int sig) { (void)sig; }

static void serve(void)
{
	struct sockaddr_in at = { .sin_family = AF_INET }, peer;
	socklen_t size = sizeof at;
	char host[256];
	int listener = socket(AF_INET, SOCK_STREAM, 0), events = epoll_create1(0);
	struct epoll_event event = { .events = EPOLLIN };
	assert(!listen(listener, 16) && !getsockname(listener, (void *)&at, &size) && !gethostname(host, sizeof host));
	assert(!epoll_ctl(events, EPOLL_CTL_ADD, listener, &event));
	FILE *f = fopen("address.new", "w");
	assert(fprintf(f, "%s %d", host, ntohs(at.sin_port)) && !fclose(f) && !rename("address.new", "address"));
	await("sent");
	gate("a");
	for (int i = 0; i < CLIENTS; i++) {
		if (i == 1)
			gate("b");
		assert(epoll_wait(events, &event, 1, 0) == 1);
		int s = accept(listener, (void *)&at, &size), n = clients[i].size;
		assert(s >= 0 && !getpeername(s, (void *)&peer, &size) && !memcmp(&at, &peer, size));
		assert(n == 0 || (recv(s, got, n, MSG_WAITALL) == n && !memcmp(got, bytes + i, n)));
		assert(clients[i].state == OPEN || read(s, got, 1) == 0);
		assert(clients[i].state == CLOSED || write(s, &at, size) == size);
	}
	assert(epoll_wait(events, &event, 1, 0) == 0);
	if (!getenv("LAM_KERNEL_WITHOUT")) { // with a timeout, accept is not restarted
		assert(!setsockopt(listener, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){ .tv_sec = 30 }, sizeof(struct timeval)));
		signal(SIGALRM, ignore);
		ualarm(100000, 100000);
		assert(accept(listener, NULL, NULL) < 0 && errno == EINTR);
		ualarm(0, 0);
	}
}

static void call(int *s)
{
	char host[256], port[8];
	struct addrinfo *to;
	await("address");
	assert(fscanf(fopen("address", "r"), "%255s %7s", host, port) == 2);
	assert(!getaddrinfo(host, port, &(struct addrinfo){ .ai_family = AF_INET }, &to));
	for (int i = 0; i < CLIENTS; i++) {
		s[i] = socket(AF_INET, SOCK_STREAM, 0);
		assert(!setsockopt(s[i], SOL_SOCKET, SO_SNDBUF, &(int){ 200000 }, sizeof(int)));
		assert(!connect(s[i], to->ai_addr, to->ai_addrlen) && write(s[i], bytes + i, clients[i].size) == clients[i].size);
		assert(clients[i].state != HALF_CLOSED || !shutdown(s[i], SHUT_WR));
		assert(clients[i].state != CLOSED || !close(s[i]));
	}
}

int main(int argc, char **argv)
{
	int rank, one = 1, sum, done = 0, s[CLIENTS];
	MPI_Request reduction;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	assert(!chdir(argv[1]));
	for (size_t i = 0; i < sizeof bytes; i++)
		bytes[i] = (char)(i % 251);
	rank == 0 ? serve() : call(s);
	MPI_Ireduce(&one, &sum, 1, MPI_INT, MPI_SUM, 0, MPI_COMM_WORLD, &reduction);
	for (int turn = 0; !done || turn <= 10; turn++, usleep(5000)) {
		MPI_Test(&reduction, &done, MPI_STATUS_IGNORE);
		if (rank > 0 && turn == 10)
			close(creat("sent", 0644));
	}
	for (int i = 0; rank > 0 && i < CLIENTS; i++) {
		struct sockaddr_in own, seen;
		socklen_t size = sizeof own;
		assert(clients[i].state == CLOSED || (!getsockname(s[i], (void *)&own, &size) && read(s[i], &seen, size) == size && !memcmp(&own, &seen, size)));
	}
	if (rank == 0)
		printf("sum %d\n", sum);
	return MPI_Finalize();
}
