// short handler|closed|timeout: a write that nobody reads, and that must end with its count so far:
// at SIGUSR1, when the peer closes at the end of the input, or at the timeout of its socket.
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

static int fd[2], queued;

static void handler(int sig) { (void)sig; }

static void *peer(void *arg) {
	while (!ioctl(fd[0], FIONREAD, &queued) && !queued) usleep(1000);
	dprintf(1, "ready\n");
	getchar();
	shutdown(fd[0], SHUT_RDWR);
	return arg;
}

int main(int argc, char **argv) {
	static char data[16 << 20];
	struct timeval limit = {0, 300000};
	pthread_t t;
	int sent;
	if (argc != 2 || socketpair(AF_UNIX, SOCK_STREAM, 0, fd) || pthread_create(&t, NULL, peer, NULL)) return 2;
	sigaction(SIGUSR1, &(struct sigaction){.sa_handler = handler}, NULL);
	if (!strcmp(argv[1], "timeout")) setsockopt(fd[1], SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
	long n = write(fd[1], data, sizeof data);
	ioctl(fd[0], FIONREAD, &sent);
	dprintf(1, n == sent ? "fine\n" : "returned %ld, sent %d\n", n, sent);
	for (;;) pause();
}
