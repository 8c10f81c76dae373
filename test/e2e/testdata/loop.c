/* loop SECONDS: asks the kernel for an io_uring, as the event loops of Node.js and
 * PyTorch do, and goes on without when there is none. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	char params[256] = {0};
	const long fd = syscall(SYS_io_uring_setup, 4, params);

	printf("io_uring: %s\n", fd < 0 ? strerror(errno) : "there");
	fflush(stdout);
	sleep(argc > 1 ? (unsigned)atoi(argv[1]) : 1);
	return 0;
}
