// Preloaded, it keeps any MPI program from ending before the file ../open exists. From the call of
// MPI_Allreduce with the number $BRAKE_AT on, ../reached exists and the program runs slowly; after as
// many calls again, it waits. Handles are passed as long, which fits the ABIs of MPICH and Open MPI.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

int MPI_Allreduce(void *in, void *out, int count, long type, long op, long comm)
{
	static int calls;
	typeof(MPI_Allreduce) *next = dlsym(RTLD_NEXT, "MPI_Allreduce");
	int at = atoi(getenv("BRAKE_AT"));

	if (++calls == at)
		close(creat("../reached", 0644));
	while (calls >= at && access("../open", F_OK)) {
		usleep(200000);
		if (calls < 2 * at)
			break;
	}
	return next(in, out, count, type, op, comm);
}
