/* reports GATE MICROSECONDS: rank 1 reports to rank 0 over a new TCP connection each time, until the file GATE exists. */
#include <mpi.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define need(what) ((what) ? (void)0 : (void)(perror(#what), MPI_Abort(MPI_COMM_WORLD, 2)))

int main(int argc, char **argv)
{
	struct addrinfo *to, hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
	int rank, listener = socket(AF_INET, SOCK_STREAM, 0), last = 0;
	char host[64];

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	gethostname(host, sizeof host);
	MPI_Bcast(host, sizeof host, MPI_CHAR, 0, MPI_COMM_WORLD);
	need(getaddrinfo(host, "5000", &hints, &to) == 0);
	need(rank == 1 || bind(listener, to->ai_addr, to->ai_addrlen) == 0 && listen(listener, 4096) == 0);
	MPI_Barrier(MPI_COMM_WORLD);
	for (long n = 0, sum = 0; !last; n++) {
		int fd = rank == 1 ? socket(AF_INET, SOCK_STREAM, 0) : accept(listener, NULL, NULL);
		long report = n;

		if (rank == 1) {
			if ((last = access(argv[1], F_OK) == 0))
				report = -1;
			need(connect(fd, to->ai_addr, to->ai_addrlen) == 0 && write(fd, &report, sizeof report) == sizeof report);
			close(fd);
			usleep(atoi(argv[2]));
			continue;
		}
		need(read(fd, &report, sizeof report) == sizeof report && read(fd, host, 1) == 0);
		close(fd);
		sum += report;
		if (n == 20)
			printf("running\n");
		if ((last = report < 0))
			printf("%s\n", sum + 1 == n * (n - 1) / 2 ? "all reports have come once" : "reports are missing or repeated");
		fflush(stdout);
	}
	return MPI_Finalize();
}
