/* Ranks talk until each has a connection whose address belongs to no interface that it sees: one of its host. */
#include <fcntl.h>
#include <ifaddrs.h>
#include <mpi.h>
#include <netinet/in.h>
#include <stdio.h>
#include <unistd.h>

static int foreign(struct in_addr address)
{
	struct ifaddrs *all;
	int own = 0;

	if (getifaddrs(&all) != 0)
		MPI_Abort(MPI_COMM_WORLD, 2);
	for (struct ifaddrs *i = all; i != NULL; i = i->ifa_next)
		if (i->ifa_addr != NULL && i->ifa_addr->sa_family == AF_INET)
			own |= ((struct sockaddr_in *)i->ifa_addr)->sin_addr.s_addr == address.s_addr;
	freeifaddrs(all);
	return !own;
}

static int promoted(void)
{
	for (int fd = 0; fd < 256; fd++) {
		struct sockaddr_in at;
		socklen_t size = sizeof at;

		if (getsockname(fd, (struct sockaddr *)&at, &size) == 0 && at.sin_family == AF_INET &&
		    at.sin_addr.s_addr != INADDR_ANY && foreign(at.sin_addr))
			return 1;
	}
	return 0;
}

/* A child without MPI that holds all sockets of the rank, as under Open MPI 4. */
static FILE *helper(void)
{
	for (int fd = 3; fd < 256; fd++)
		fcntl(fd, F_SETFD, 0);
	return popen("cat", "w");
}

int main(int argc, char **argv)
{
	int rank, all = 0;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Barrier(MPI_COMM_WORLD);
	FILE *child = rank == 0 ? helper() : NULL;
	while (!all) {
		int mine = promoted();

		MPI_Allreduce(&mine, &all, 1, MPI_INT, MPI_MIN, MPI_COMM_WORLD);
		usleep(100000);
	}
	if (child != NULL && pclose(child) == 0)
		puts("promoted");
	return MPI_Finalize();
}
