/* mpicheck ROUNDS|GATE [PART...|-PART...]: uses all that MPI asks of a network, and checks every byte.
 *
 * It runs ROUNDS rounds, or until the file GATE exists, and then one more. PARTs select from
 * the table at the end; the default is all. Each round has other data, so a stale message
 * is noticed. Rank 0 prints digests of the last round, whose data is always the same, and
 * lines with '#' that tell the progress. A wrong result aborts with 3.
 *
 * MPICHECK_LONGEST=BYTES shortens the messages. Ranks sleep where MPI lets them, as there may
 * be more ranks than cores. */
#include "mpicheck.h"
#include <sys/ioctl.h>
#include <unistd.h>

int rank, size, left, right, longest = LONGEST;
long round_number;
unsigned char *out, *in;
_Atomic uint64_t digest;
static char call[200];

void describe(const char *name, const struct shape *here, const struct shape *there)
{
	call[0] = 0;
	if (name)
		snprintf(call, sizeof call, "%s of %d numbers as %s and %s: ", name, here->n, here->name, there->name);
}

/* await_reader gives the launcher five seconds to take what is in a pipe. It drops that when a rank aborts. */
static void await_reader(int fd)
{
	for (int unread, tries = 0; tries < 5000 && !isatty(fd) && !ioctl(fd, FIONREAD, &unread) && unread > 0; tries++)
		usleep(1000);
}

void wrong(const char *file, int line, const char *what)
{
	const char *name = strrchr(file, '/');
	fprintf(stderr, "mpicheck: rank %d, round %ld: %snot %s (%s:%d)\n", rank, round_number, call, what,
		name ? name + 1 : file, line);
	await_reader(STDERR_FILENO);
	MPI_Abort(WORLD, 3);
	exit(3);
}

int capped(int bytes)
{
	return bytes < longest ? bytes : longest;
}

static uint64_t next_word(uint64_t word)
{
	return (word ^ word >> 29) * 0x9e3779b97f4a7c15u + 1;
}

static uint64_t first_word(int sender, int key)
{
	return next_word(next_word(next_word(round_number) + sender) + key);
}

/* fill writes this rank's message number key. */
void fill(unsigned char *buffer, int bytes, int key)
{
	uint64_t word = first_word(rank, key);
	for (; bytes >= 8; bytes -= 8, buffer += 8, word = next_word(word))
		memcpy(buffer, &word, 8);
	memcpy(buffer, &word, bytes);
}

/* holds reports whether buffer has the sender's message number key. */
int holds(const unsigned char *buffer, int bytes, int sender, int key)
{
	uint64_t word = first_word(sender, key);
	for (; bytes >= 8; bytes -= 8, buffer += 8, word = next_word(word))
		if (memcmp(buffer, &word, 8))
			return 0;
	digest += word;
	return !memcmp(buffer, &word, bytes);
}

void idle(int tries)
{
	if (tries % 20 == 0)
		usleep(tries < 400 ? 100 : 2000);
}

MPI_Status finish(MPI_Request *request)
{
	MPI_Status status;
	for (int done = 0, tries = 1; !done; idle(tries++))
		CHECK(MPI_Test(request, &done, &status) == MPI_SUCCESS);
	return status;
}

void finish_all(MPI_Request *requests, int n)
{
	for (int i = 0; i < n; i++)
		finish(&requests[i]);
}

void barrier(void)
{
	MPI_Request request;
	MPI_Ibarrier(WORLD, &request);
	finish(&request);
}

#define PART(name) {#name, name}
static const struct {
	const char *name;
	void (*run)(void);
} parts[] = {
	PART(sizes), PART(wildcards), PART(order), PART(ssend), PART(probe), PART(cancel),
	PART(cancel_send), PART(truncation), PART(flood), PART(types), PART(persistent), PART(collectives),
	PART(typed_collectives), PART(files), PART(fence), PART(post_start), PART(lock), PART(lock_all),
	PART(requests), PART(atomics), PART(ordering), PART(threads),
};

/* selected reports whether a part runs. "-NAME" leaves one out. */
static int selected(char **names, const char *part)
{
	int others = !names[0] || names[0][0] == '-';
	for (; *names; names++)
		if (!strcmp(*names + (**names == '-'), part))
			return **names != '-';
	return others;
}

static void run_round(char **names)
{
	for (int i = 0; i < COUNT(parts); i++) {
		MPI_Request request;
		if (!selected(names, parts[i].name))
			continue;
		if (rank == 0 && round_number == 0) {
			printf("# part %s\n", parts[i].name);
			await_reader(STDOUT_FILENO);
		}
		if (round_number == 0)
			barrier();
		digest = 0;
		describe(NULL, NULL, NULL);
		parts[i].run();
		uint64_t own = digest, all;
		MPI_Iallreduce(&own, &all, 1, MPI_UINT64_T, MPI_SUM, WORLD, &request);
		finish(&request);
		if (rank == 0 && round_number == 0)
			printf("%s %016llx\n", parts[i].name, (unsigned long long)all);
	}
}

static int is_last(const char *until)
{
	MPI_Request request;
	int last = atol(until) ? round_number >= atol(until) : rank == 0 && access(until, F_OK) == 0;
	MPI_Ibcast(&last, 1, MPI_INT, 0, WORLD, &request);
	finish(&request);
	return last;
}

int main(int argc, char **argv)
{
	if (argc < 2) {
		fputs("usage: mpicheck ROUNDS|GATE [PART...|-PART...]\n", stderr);
		return 64;
	}
	int level = selected(argv + 2, "threads") ? MPI_THREAD_MULTIPLE : MPI_THREAD_SINGLE, provided;
	MPI_Init_thread(NULL, NULL, level, &provided);
	setvbuf(stdout, NULL, _IOLBF, BUFSIZ);
	MPI_Comm_rank(WORLD, &rank);
	MPI_Comm_size(WORLD, &size);
	left = (rank + size - 1) % size;
	right = (rank + 1) % size;
	if (getenv("MPICHECK_LONGEST"))
		longest = capped(atoi(getenv("MPICHECK_LONGEST")));
	out = malloc(LONGEST + 8);
	in = malloc(LONGEST + 8);
	CHECK(provided >= level && size <= MAX_RANKS && longest >= 4096 && out && in);

	barrier();
	if (rank == 0)
		printf("%d ranks run\n", size);
	for (round_number = 1; !is_last(argv[1]); round_number++) {
		run_round(argv + 2);
		if (rank == 0)
			printf("# round %ld\n", round_number);
	}
	round_number = 0;
	run_round(argv + 2);
	free_windows();
	return MPI_Finalize();
}
