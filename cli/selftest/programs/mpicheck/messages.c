/* Messages of bytes between two ranks. */
#include "mpicheck.h"
#include <pthread.h>

enum { FLOOD = 1500, THREADS = 3 };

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
void sizes(void)
{
	int key = 0;
	for (int bytes = 1; bytes <= longest; bytes *= 2) {
		int near = bytes <= 128 << 10;
		for (int d = -near; d <= near; d++, key++)
			shift(out + key % 3, in + key % 5, bytes + d, key);
	}
}

/* A message that has arrived completes a receive from any source. Some libraries would wait forever. */
static void arrived(void)
{
	MPI_Request sent = post(out, 8, 0, right, 0), request;
	int found = 0, done = 0;
	for (int tries = 1; !found; idle(tries++))
		MPI_Iprobe(left, 0, WORLD, &found, MPI_STATUS_IGNORE);
	MPI_Irecv(in, 8, MPI_BYTE, MPI_ANY_SOURCE, 0, WORLD, &request);
	for (int tries = 1; !done && tries < 5000; idle(tries++))
		MPI_Test(&request, &done, MPI_STATUS_IGNORE);
	CHECK(done);
	finish(&sent);
	barrier();
}

/* Every rank sends to every rank, itself too. */
void wildcards(void)
{
	enum { EACH = 3, STEP = 9000 };
	MPI_Request requests[MAX_RANKS * EACH];
	int seen[MAX_RANKS] = {0};
	arrived();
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
void order(void)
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
void ssend(void)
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

/* A probe leaves the message; a matched probe hides it from other receives. */
void probe(void)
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
void cancel(void)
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

/* A cancelled send is either withdrawn or delivered. */
void cancel_send(void)
{
	for (int bytes = 8, cancelled, theirs; bytes <= longest; bytes *= 300) {
		MPI_Request any, request = post(out, bytes, bytes, right, 0);
		MPI_Cancel(&request);
		barrier();
		MPI_Irecv(in, bytes, MPI_BYTE, left, 0, WORLD, &any);
		MPI_Status s = finish(&request);
		MPI_Test_cancelled(&s, &cancelled);
		MPI_Isend(&cancelled, 1, MPI_INT, right, 1, WORLD, &request);
		receive(&theirs, sizeof theirs, left, 1);
		finish(&request);
		if (theirs)
			MPI_Cancel(&any);
		s = finish(&any);
		MPI_Test_cancelled(&s, &cancelled);
		CHECK(!cancelled == !theirs && (theirs || holds(in, bytes, left, bytes)));
		barrier();
	}
	digest = 0; /* both outcomes are right */
}

/* A buffer that is too short is an error of that receive alone, and is not overrun. */
void truncation(void)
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
#ifndef OPEN_MPI /* it writes the whole of a long message before it reports the error, over any transport */
		CHECK(in[bytes / 2] == 0x5a && in[bytes - 1] == 0x5a);
#endif
		finish(&request);
		shift(out, in, 100, key);
	}
	MPI_Comm_set_errhandler(WORLD, MPI_ERRORS_ARE_FATAL);
}

/* The last message is received first, so all others are unexpected. */
void flood(void)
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

static void *thread(void *number)
{
	int n = (intptr_t)number, offset = n * (LONGEST / THREADS);
	for (int i = 0; i < 10; i++)
		shift(out + offset, in + offset, capped(1 << 2 * i), 100 * n + i);
	return NULL;
}

void threads(void)
{
	pthread_t all[THREADS];
	for (intptr_t i = 0; i < THREADS; i++)
		CHECK(pthread_create(&all[i], NULL, thread, (void *)i) == 0);
	for (int i = 0; i < THREADS; i++)
		pthread_join(all[i], NULL);
}
