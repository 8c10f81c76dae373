/* received GATE [KB]: passes long messages around a ring until the file GATE exists, and checks every byte.
 *
 * Only the network writes to the buffers that receive, each of them in one round of many, and all are checked in every
 * round. So a page that a checkpoint or a rollback has missed shows as an earlier round's. One more buffer is mapped anew
 * at the same address for each message, where a registration that was kept would lead to the old pages. */
#include <mpi.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BUFFERS = 6 };

static int rank, size, words;

static uint64_t word(int sender, long round, int i) { return (sender + 1) * 0x9e3779b97f4a7c15 * (round + 1) + i; }

static uint64_t *map(void *at)
{
	void *memory = mmap(at, words * sizeof(uint64_t), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | (at ? MAP_FIXED : 0), -1, 0);
	if (memory == MAP_FAILED)
		MPI_Abort(MPI_COMM_WORLD, 2);
	return memory;
}

static void check(const uint64_t *buffer, long round, long now)
{
	for (int i = 0; i < words; i++) {
		if (buffer[i] != word((rank + size - 1) % size, round, i)) {
			fprintf(stderr, "received: rank %d, round %ld: word %d of round %ld is wrong\n", rank, now, i, round);
			MPI_Abort(MPI_COMM_WORLD, 3);
		}
	}
}

static void shift(uint64_t *out, uint64_t *in, long round)
{
	for (int i = 0; i < words; i++)
		out[i] = word(rank, round, i);
	MPI_Sendrecv(out, words, MPI_UINT64_T, (rank + 1) % size, 0, in, words, MPI_UINT64_T, (rank + size - 1) % size, 0,
		     MPI_COMM_WORLD, MPI_STATUS_IGNORE);
}

/* tell_network prints the variable by which Slurm admits a step to a Slingshot network, whenever that changes. */
static void tell_network(void)
{
	static char told[100];
	const char *now = getenv("SLINGSHOT_VNIS");
	if (now && strcmp(now, told) != 0 && snprintf(told, sizeof told, "%s", now) > 0)
		fprintf(stderr, "rank %d has SLINGSHOT_VNIS=%s\n", rank, told);
}

int main(int argc, char **argv)
{
	uint64_t *kept[BUFFERS], *out, *fresh;
	int over = 0;

	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	words = (argc > 2 ? atoi(argv[2]) : 256) * 128;
	out = map(NULL), fresh = map(NULL);
	for (int i = 0; i < BUFFERS; i++)
		kept[i] = map(NULL);
	if (rank == 0)
		printf("%d ranks run\n", size);
	for (long round = 0; !over; round++) {
		shift(out, kept[round % BUFFERS], round);
		shift(map(out), map(fresh), round);
		tell_network();
		check(fresh, round, round);
		for (long earlier = round; earlier >= 0 && earlier > round - BUFFERS; earlier--)
			check(kept[earlier % BUFFERS], earlier, round);
		if (rank == 0) {
			printf("# round %ld\n", round + 1);
			fflush(stdout);
			over = access(argv[1], F_OK) == 0;
			usleep(20000);
		}
		MPI_Bcast(&over, 1, MPI_INT, 0, MPI_COMM_WORLD);
	}
	if (rank == 0)
		puts("every byte was right");
	MPI_Finalize();
	return 0;
}
