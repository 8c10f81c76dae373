/* fabric ROUNDS|GATE [PART...]: uses all that MPI asks of a network, and checks every byte.
 *
 * It runs ROUNDS rounds, or until the file GATE exists and then one more. PARTs select from
 * the table at the end; the default is all. Each round has other data, so a stale message
 * is noticed. Rank 0 prints digests of the last round, whose data is always the same, and
 * lines with '#' that tell the progress. A wrong result aborts with 3.
 *
 * FABRIC_LONGEST=BYTES shortens the messages. Ranks sleep where MPI lets them, as there may
 * be more ranks than cores. */
#include <mpi.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define WORLD MPI_COMM_WORLD
#define COUNT(array) ((int)(sizeof(array) / sizeof *(array)))
#define CHECK(ok) ((ok) ? (void)0 : wrong(__func__, __LINE__, #ok))

enum { LONGEST = 4 << 20, PUT = 400 << 10, FLOOD = 1500, THREADS = 3, MAX_RANKS = 64 };

/* What each rank exposes to one-sided calls. */
struct exposed {
	long sum, tickets, owner, unused;
	unsigned char data[PUT];
};

static int rank, size, left, right, longest = LONGEST;
static long round_number; /* 0 in the last round */
static unsigned char *out, *in;
static _Atomic uint64_t digest; /* a sum, so the order of arrival does not matter */
static struct exposed *mine;
static MPI_Win window = MPI_WIN_NULL;

static void wrong(const char *part, int line, const char *what)
{
	fprintf(stderr, "fabric.c:%d: rank %d, round %ld, %s: not %s\n", line, rank, round_number, part, what);
	MPI_Abort(WORLD, 3);
	exit(3);
}

static int capped(int bytes)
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
static void fill(unsigned char *buffer, int bytes, int key)
{
	uint64_t word = first_word(rank, key);
	for (; bytes >= 8; bytes -= 8, buffer += 8, word = next_word(word))
		memcpy(buffer, &word, 8);
	memcpy(buffer, &word, bytes);
}

/* holds reports whether buffer has the sender's message number key. */
static int holds(const unsigned char *buffer, int bytes, int sender, int key)
{
	uint64_t word = first_word(sender, key);
	for (; bytes >= 8; bytes -= 8, buffer += 8, word = next_word(word))
		if (memcmp(buffer, &word, 8))
			return 0;
	digest += word;
	return !memcmp(buffer, &word, bytes);
}

static void idle(int tries)
{
	if (tries % 20 == 0)
		usleep(tries < 400 ? 100 : 2000);
}

static MPI_Status finish(MPI_Request *request)
{
	MPI_Status status;
	for (int done = 0, tries = 1; !done; idle(tries++))
		CHECK(MPI_Test(request, &done, &status) == MPI_SUCCESS);
	return status;
}

static void finish_all(MPI_Request *requests, int n)
{
	for (int i = 0; i < n; i++)
		finish(&requests[i]);
}

static void barrier(void)
{
	MPI_Request request;
	MPI_Ibarrier(WORLD, &request);
	finish(&request);
}

static int length(MPI_Status status)
{
	int bytes;
	MPI_Get_count(&status, MPI_BYTE, &bytes);
	return bytes;
}

static MPI_Request post(unsigned char *buffer, int bytes, int key, int to, int tag)
{
	MPI_Request request;
	fill(buffer, bytes, key);
	MPI_Isend(buffer, bytes, MPI_BYTE, to, tag, WORLD, &request);
	return request;
}

static MPI_Status receive(void *buffer, int bytes, int from, int tag)
{
	MPI_Request request;
	MPI_Irecv(buffer, bytes, MPI_BYTE, from, tag, WORLD, &request);
	return finish(&request);
}

/* shift passes a message around the ring. The byte after it has to stay. */
static void shift(unsigned char *source, unsigned char *target, int bytes, int key)
{
	MPI_Request request = post(source, bytes, key, right, key);
	target[bytes] = 0x5a;
	CHECK(length(receive(target, bytes + 1, left, key)) == bytes);
	CHECK(holds(target, bytes, left, key) && target[bytes] == 0x5a);
	finish(&request);
}

/* Protocols change near powers of two. */
static void sizes(void)
{
	int key = 0;
	for (int bytes = 1; bytes <= longest; bytes *= 2) {
		int near = bytes <= 128 << 10;
		for (int d = -near; d <= near; d++, key++)
			shift(out + key % 3, in + key % 5, bytes + d, key);
	}
}

/* Every rank sends to every rank, itself too. */
static void wildcards(void)
{
	enum { EACH = 3, STEP = 9000 };
	MPI_Request requests[MAX_RANKS * EACH];
	int seen[MAX_RANKS] = {0};
	for (int i = 0; i < size * EACH; i++)
		requests[i] = post(out + i * 2 * STEP, i % EACH * STEP, i, i / EACH, i % EACH);
	for (int i = 0; i < size * EACH; i++) {
		MPI_Status s = receive(in, LONGEST, MPI_ANY_SOURCE, MPI_ANY_TAG);
		CHECK(s.MPI_SOURCE >= 0 && s.MPI_SOURCE < size);
		CHECK(s.MPI_TAG == seen[s.MPI_SOURCE]++ && length(s) == s.MPI_TAG * STEP);
		CHECK(holds(in, length(s), s.MPI_SOURCE, rank * EACH + s.MPI_TAG));
	}
	finish_all(requests, size * EACH);
}

/* Short messages do not overtake long ones. Half of the receives are posted first. */
static void order(void)
{
	enum { N = 12, SLOT = 300000 };
	MPI_Request sends[N], receives[N];
	for (int i = 0; i < N / 2; i++)
		MPI_Irecv(in + i * SLOT, SLOT, MPI_BYTE, i % 2 ? left : MPI_ANY_SOURCE, 0, WORLD, &receives[i]);
	barrier();
	for (int i = 0; i < N; i++)
		sends[i] = post(out + i * SLOT, i % 3 ? 8 : capped(SLOT), i, right, 0);
	barrier();
	for (int i = 0; i < N; i++) {
		MPI_Status s = i < N / 2 ? finish(&receives[i]) : receive(in + i * SLOT, SLOT, left, 0);
		CHECK(length(s) == (i % 3 ? 8 : capped(SLOT)) && holds(in + i * SLOT, length(s), left, i));
	}
	finish_all(sends, N);
}

/* A synchronous send is not complete before its receive is posted. */
static void ssend(void)
{
	for (int bytes = 1, done; bytes <= longest; bytes *= 600) {
		MPI_Request request;
		fill(out, bytes, bytes);
		MPI_Issend(out, bytes, MPI_BYTE, right, 0, WORLD, &request);
		barrier();
		MPI_Test(&request, &done, MPI_STATUS_IGNORE);
		CHECK(!done);
		barrier();
		CHECK(length(receive(in, bytes, left, 0)) == bytes && holds(in, bytes, left, bytes));
		finish(&request);
	}
	MPI_Request request;
	MPI_Irecv(in, 1, MPI_BYTE, left, 1, WORLD, &request);
	MPI_Ssend(out, 0, MPI_BYTE, right, 1, WORLD);
	CHECK(length(finish(&request)) == 0);
}

/* Sender and receiver have different gaps between blocks. */
static void strided(int blocks, int block)
{
	MPI_Datatype sent, received;
	MPI_Request requests[2];
	MPI_Type_vector(blocks, block, block + 3, MPI_BYTE, &sent);
	MPI_Type_vector(blocks, block, block + 1, MPI_BYTE, &received);
	MPI_Type_commit(&sent);
	MPI_Type_commit(&received);
	memset(in, 0x5a, blocks * (block + 1));
	for (int i = 0; i < blocks; i++)
		fill(out + i * (block + 3), block, i);
	MPI_Irecv(in, 1, received, left, 0, WORLD, &requests[0]);
	MPI_Isend(out, 1, sent, right, 0, WORLD, &requests[1]);
	finish_all(requests, 2);
	for (int i = 0; i < blocks; i++)
		CHECK(holds(in + i * (block + 1), block, left, i) && in[i * (block + 1) + block] == 0x5a);
	MPI_Type_free(&sent);
	MPI_Type_free(&received);
}

static void types(void)
{
	strided(3, 5);
	strided(3, capped(300000) / 3);
	strided(capped(200000) / 40, 40);
}

/* A probe leaves the message; a matched probe hides it from other receives. */
static void probe(void)
{
	for (int bytes = 1, found; bytes <= capped(1 << 20); bytes *= 60) {
		MPI_Request requests[3];
		MPI_Message message;
		MPI_Status s;
		requests[0] = post(out + 8, bytes, bytes, right, 5);
		requests[1] = post(out, 8, -bytes, right, 5);
		for (int tries = 1; MPI_Iprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &found, &s), !found; tries++)
			idle(tries);
		CHECK(s.MPI_SOURCE == left && s.MPI_TAG == 5 && length(s) == bytes);
		MPI_Iprobe(left, 6, WORLD, &found, &s);
		CHECK(!found);
		MPI_Mprobe(left, 5, WORLD, &message, &s);
		CHECK(length(s) == bytes);
		CHECK(length(receive(in, 8, left, 5)) == 8 && holds(in, 8, left, -bytes));
		MPI_Imrecv(in, bytes, MPI_BYTE, &message, &requests[2]);
		finish_all(requests, 3);
		CHECK(holds(in, bytes, left, bytes));
	}
}

/* A cancelled receive does not take the next message. */
static void cancel(void)
{
	for (int tag = 0, cancelled; tag < 2; tag++) {
		MPI_Request request;
		MPI_Irecv(in, 64, MPI_BYTE, tag ? MPI_ANY_SOURCE : left, tag, WORLD, &request);
		MPI_Cancel(&request);
		MPI_Status s = finish(&request);
		MPI_Test_cancelled(&s, &cancelled);
		CHECK(cancelled);
		barrier();
		shift(out, in, 64, tag);
	}
}

/* A buffer that is too short is an error of that receive alone, and is not overrun. */
static void truncation(void)
{
	MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_RETURN);
	for (int key = 0, class; key < 2; key++) {
		int bytes = key ? capped(300000) : 100;
		MPI_Request request = post(out, bytes, key, right, key);
		MPI_Status s;
		in[bytes / 2] = in[bytes - 1] = 0x5a;
		barrier();
		MPI_Error_class(MPI_Recv(in, bytes / 2, MPI_BYTE, left, key, WORLD, &s), &class);
		CHECK(class == MPI_ERR_TRUNCATE);
		CHECK(in[bytes / 2] == 0x5a && in[bytes - 1] == 0x5a);
		finish(&request);
		shift(out, in, 100, key);
	}
	MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_ARE_FATAL);
}

/* The last message is received first, so all others are unexpected. */
static void flood(void)
{
	enum { SLOT = LONGEST / FLOOD };
	static MPI_Request requests[FLOOD];
	int n = longest / SLOT;
	for (int i = 0; i < n; i++)
		requests[i] = post(out + i * SLOT, i % 4 ? SLOT : i % 100, i, right, i);
	for (int i = n - 1; i >= 0; i--) {
		int bytes = length(receive(in, SLOT, left, i));
		CHECK(bytes == (i % 4 ? SLOT : i % 100) && holds(in, bytes, left, i));
	}
	finish_all(requests, n);
}

static void collectives(void)
{
	int root = round_number % size, bytes = capped(1 << 20), each = bytes / 4 / size, n = bytes / 64;
	long *terms = (long *)out, *sums = (long *)in;
	MPI_Request request;

	fill(in, bytes, 0);
	MPI_Ibcast(in, bytes, MPI_BYTE, root, WORLD, &request);
	finish(&request);
	CHECK(holds(in, bytes, root, 0));

	for (int i = 0; i < size; i++)
		fill(out + i * each, each, i);
	MPI_Ialltoall(out, each, MPI_BYTE, in, each, MPI_BYTE, WORLD, &request);
	finish(&request);
	for (int i = 0; i < size; i++)
		CHECK(holds(in + i * each, each, i, rank));

	MPI_Allgather(out, each, MPI_BYTE, in, each, MPI_BYTE, WORLD);
	for (int i = 0; i < size; i++)
		CHECK(holds(in + i * each, each, i, 0));

	for (int i = 0; i < n; i++)
		terms[i] = (round_number + i) * (rank + 1);
	MPI_Allreduce(terms, sums, n, MPI_LONG, MPI_SUM, WORLD);
	for (int i = 0; i < n; i++)
		CHECK(sums[i] == (round_number + i) * size * (size + 1) / 2);
}

/* The window lasts, so that checkpoints find it. */
static void clear_window(void)
{
	if (window == MPI_WIN_NULL) {
		mine = calloc(1, sizeof *mine);
		MPI_Win_create(mine, sizeof *mine, sizeof(long), MPI_INFO_NULL, WORLD, &window);
	}
	MPI_Win_lock(MPI_LOCK_EXCLUSIVE, rank, 0, window);
	mine->sum = mine->tickets = mine->owner = 0;
	MPI_Win_unlock(rank, window);
	barrier();
}

enum { SUM, TICKETS, OWNER, DATA = 4 }; /* displacements in struct exposed */

static void fence(void)
{
	long term = round_number + rank;
	int bytes = capped(PUT);
	clear_window();
	fill(out, bytes, 1);
	MPI_Win_fence(MPI_MODE_NOPRECEDE, window);
	MPI_Put(out, bytes, MPI_BYTE, right, DATA, bytes, MPI_BYTE, window);
	for (int i = 0; i < size; i++)
		MPI_Accumulate(&term, 1, MPI_LONG, i, SUM, 1, MPI_LONG, MPI_SUM, window);
	MPI_Win_fence(0, window);
	CHECK(holds(mine->data, bytes, left, 1));
	CHECK(mine->sum == round_number * size + size * (size - 1) / 2);
	MPI_Get(in, bytes, MPI_BYTE, left, DATA, bytes, MPI_BYTE, window);
	MPI_Win_fence(MPI_MODE_NOSUCCEED, window);
	CHECK(holds(in, bytes, (left + size - 1) % size, 1));
}

/* Every rank draws another ticket, and exactly one becomes the owner. */
static void lock(void)
{
	long one = 1, nobody = 0, me = rank + 1, ticket, owner, totals[2];
	int root = round_number % size, bytes = capped(PUT);
	MPI_Request request;
	clear_window();
	fill(out, bytes, 2);
	MPI_Win_lock(MPI_LOCK_EXCLUSIVE, right, 0, window);
	MPI_Put(out, bytes, MPI_BYTE, right, DATA, bytes, MPI_BYTE, window);
	MPI_Win_flush(right, window);
	MPI_Get(in, bytes, MPI_BYTE, right, DATA, bytes, MPI_BYTE, window);
	MPI_Win_unlock(right, window);
	CHECK(holds(in, bytes, rank, 2));

	MPI_Win_lock(MPI_LOCK_SHARED, root, 0, window);
	MPI_Fetch_and_op(&one, &ticket, MPI_LONG, root, TICKETS, MPI_SUM, window);
	MPI_Compare_and_swap(&me, &nobody, &owner, MPI_LONG, root, OWNER, window);
	MPI_Win_unlock(root, window);
	long drawn[2] = {ticket, owner == nobody};
	MPI_Iallreduce(drawn, totals, 2, MPI_LONG, MPI_SUM, WORLD, &request);
	finish(&request);
	CHECK(totals[0] == size * (size - 1) / 2 && totals[1] == 1);
}

static void *thread(void *number)
{
	int n = (intptr_t)number, offset = n * (LONGEST / THREADS);
	for (int i = 0; i < 10; i++)
		shift(out + offset, in + offset, capped(1 << 2 * i), 100 * n + i);
	return NULL;
}

static void threads(void)
{
	pthread_t all[THREADS];
	for (intptr_t i = 0; i < THREADS; i++)
		CHECK(pthread_create(&all[i], NULL, thread, (void *)i) == 0);
	for (int i = 0; i < THREADS; i++)
		pthread_join(all[i], NULL);
}

#define PART(name) {#name, name}
static const struct {
	const char *name;
	void (*run)(void);
} parts[] = {
	PART(sizes), PART(wildcards), PART(order), PART(ssend), PART(types), PART(probe), PART(cancel),
	PART(truncation), PART(flood), PART(collectives), PART(fence), PART(lock), PART(threads),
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
		digest = 0;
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
		fputs("usage: fabric ROUNDS|GATE [PART...|-PART...]\n", stderr);
		return 64;
	}
	int level = selected(argv + 2, "threads") ? MPI_THREAD_MULTIPLE : MPI_THREAD_SINGLE, provided;
	MPI_Init_thread(NULL, NULL, level, &provided);
	setvbuf(stdout, NULL, _IOLBF, BUFSIZ);
	MPI_Comm_rank(WORLD, &rank);
	MPI_Comm_size(WORLD, &size);
	left = (rank + size - 1) % size;
	right = (rank + 1) % size;
	if (getenv("FABRIC_LONGEST"))
		longest = capped(atoi(getenv("FABRIC_LONGEST")));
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
	if (window != MPI_WIN_NULL)
		MPI_Win_free(&window);
	return MPI_Finalize();
}
