// descriptors SPARE: four processes use all but SPARE of the descriptors that they may have, for TCP and unix
// sockets, pipes and files. Each prints "ready", waits for the file "go", and checks what it had left unread.
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define NEED(ok) do { if (!(ok)) { perror(#ok); exit(1); } } while (0)

enum { PROCESSES = 4, PAIRS = 60 };

int main(int argc, char **argv) {
	NEED(argc == 2);
	for (int i = 1; i < PROCESSES && fork() != 0; i++) {}
	struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
	struct sockaddr *address = (struct sockaddr *)&at;
	socklen_t size = sizeof at;
	int listener = socket(AF_INET, SOCK_STREAM, 0), ends[PAIRS][2], last = -1;
	NEED(bind(listener, address, size) == 0 && listen(listener, 1) == 0 && getsockname(listener, address, &size) == 0);
	for (int i = 0; i < PAIRS; i += 3) {
		ends[i][1] = socket(AF_INET, SOCK_STREAM, 0);
		NEED(connect(ends[i][1], address, size) == 0 && (ends[i][0] = accept(listener, NULL, NULL)) >= 0);
		NEED(pipe(ends[i + 1]) == 0 && socketpair(AF_UNIX, SOCK_STREAM, 0, ends[i + 2]) == 0);
	}
	for (int i = 0; i < PAIRS; i++)
		NEED(write(ends[i][1], &i, sizeof i) == sizeof i);
	for (int fd; (fd = open(argv[0], O_RDONLY)) >= 0; last = fd)
		NEED(lseek(fd, fd, SEEK_SET) == fd);
	for (int spare = atoi(argv[1]); spare > 0; spare--)
		NEED(close(last--) == 0);
	NEED(write(1, "ready\n", 6) == 6);
	while (access("go", F_OK) != 0)
		usleep(50000);
	for (int i = 0, got; i < PAIRS; i++)
		NEED(read(ends[i][0], &got, sizeof got) == sizeof got && got == i);
	NEED(lseek(last, 0, SEEK_CUR) == last && write(1, "intact\n", 7) == 7);
	while (wait(NULL) > 0) {}
	return 0;
}
