// woken waits until a signal interrupts it, and says "fine" when that is what the
// call tells. Usage: woken epoll | socket MILLISECONDS [stay], -1 for ever; stay:
// it does not end then.
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

static volatile int handled;
static void on_signal(int sig) { (void)sig; handled++; }

int main(int argc, char **argv) {
	struct sigaction act = { .sa_handler = on_signal };
	struct epoll_event event;
	long ms = atol(argv[2]), r;
	int sv[2];
	sigaction(SIGUSR1, &act, NULL);
	puts("ready");
	fflush(stdout);
	if (!strcmp(argv[1], "epoll")) {
		r = epoll_wait(epoll_create1(0), &event, 1, ms);
	} else {
		struct timeval t = { ms / 1000, 0 };
		if (socketpair(AF_UNIX, SOCK_STREAM, 0, sv) || setsockopt(sv[0], SOL_SOCKET, SO_RCVTIMEO, &t, sizeof t)) return 2;
		r = recv(sv[0], &event, 1, 0);
	}
	if (r != -1 || errno != EINTR || handled != 1) return 1;
	puts("fine");
	fflush(stdout);
	while (argc > 3) pause();
	return 0;
}
