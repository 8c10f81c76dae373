/* Derived datatypes, and messages that use them. */
#include "mpicheck.h"
#include <stddef.h>

enum { GAP = -7, BLOCKS = 12 };
enum { ENTRIES = 1200 }; /* of the longest indexed type, most of them empty: its description is a long message */

/* elements returns a length that fits into a header, one for an eager message, or one beyond that. */
int elements(int size_class)
{
	return (int[SIZES]){4, 600, longest < MOST * 8 ? 1200 : MOST}[size_class];
}

static MPI_Datatype subarray(int rows, int columns)
{
	MPI_Datatype type;
	MPI_Type_create_subarray(2, (int[]){rows + 1, columns + 2}, (int[]){rows, columns}, (int[]){1, 1}, MPI_ORDER_C,
				 MPI_LONG, &type);
	return type;
}

struct shape shape(int kind, int n)
{
	static const char *const names[SHAPES] = {
		"contiguous", "vector", "row of a subarray", "subarray", "struct", "lower bound", "indexed", "resized",
	};
	kind %= SHAPES;
	int blocks = n < BLOCKS ? n : BLOCKS, block = n / blocks, starts[ENTRIES] = {0}, lengths[ENTRIES] = {0};
	MPI_Datatype inner;
	struct shape s = {names[kind], MPI_LONG, 1, n, malloc(n * sizeof(int))};
	CHECK(s.at);
	for (int i = 0; i < n; i++) {
		int b = i / block, within = i % block;
		starts[b] = b * (block + 2) + b % 3, lengths[b] = block;
		s.at[i] = (int[SHAPES]){
			[CONTIGUOUS] = i,
			[VECTOR] = b * (block + 1) + within,
			[ROW] = n + 3 + i,
			[TILE] = (b + 1) * (block + 2) + 1 + within,
			[STRUCT] = i < n / 2 ? n + 5 + i : 3 + i - n / 2,
			[OFFSET] = 7 + i,
			[INDEXED] = starts[b] + within,
			[RESIZED] = b * (block + 2) + within,
		}[kind];
	}
	switch (kind) {
	case CONTIGUOUS:
		s.count = n;
		return s;
	case VECTOR:
		MPI_Type_vector(blocks, block, block + 1, MPI_LONG, &s.type);
		break;
	case ROW:
		s.type = subarray(1, n);
		break;
	case TILE:
		s.type = subarray(blocks, block);
		break;
	case STRUCT:
		MPI_Type_create_struct(2, (int[]){n / 2, n / 2}, (MPI_Aint[]){(n + 5) * sizeof(long), 3 * sizeof(long)},
				       (MPI_Datatype[]){MPI_LONG, MPI_LONG}, &s.type);
		break;
	case OFFSET:
		MPI_Type_indexed(1, &n, (int[]){7}, MPI_LONG, &s.type);
		break;
	case INDEXED:
		MPI_Type_indexed(n == MOST ? ENTRIES : blocks, lengths, starts, MPI_LONG, &s.type);
		break;
	case RESIZED:
		MPI_Type_contiguous(block, MPI_LONG, &inner);
		MPI_Type_create_resized(inner, -(MPI_Aint)sizeof(long), (block + 2) * sizeof(long), &s.type);
		MPI_Type_free(&inner);
		s.count = blocks;
	}
	MPI_Type_commit(&s.type);
	return s;
}

void release(struct shape *s)
{
	if (s->type != MPI_LONG)
		MPI_Type_free(&s->type);
	free(s->at);
}

/* term returns the first number of a sender's message; the others count up from it. */
long term(int sender, int key)
{
	return ((round_number * MAX_RANKS + sender) * 1000 + key + 1) * 100000;
}

/* spread writes a message into a shape, and marks the gaps. */
void spread(long *buffer, const struct shape *s, int sender, int key)
{
	for (int i = 0; i < SPAN(s->n); i++)
		buffer[i] = GAP;
	for (int i = 0; i < s->n; i++)
		buffer[s->at[i]] = term(sender, key) + i;
}

/* has reports whether a shape has the numbers first, first + step and so on, and its gaps are untouched. */
int has(const long *buffer, const struct shape *s, long first, long step)
{
	int gaps = 0;
	for (int i = 0; i < SPAN(s->n); i++)
		gaps += buffer[i] == GAP;
	for (int i = 0; i < s->n; i++)
		if (buffer[s->at[i]] != first + i * step)
			return 0;
	digest += first;
	return gaps == SPAN(s->n) - s->n;
}

typedef int send_call(const void *, int, MPI_Datatype, int, int, MPI_Comm, MPI_Request *);

/* exchange passes every shape around the ring, into another shape. Persistent requests are started thrice. */
static void exchange(const char *name, send_call *send, int persists)
{
	static char attached[4 * (MOST * sizeof(long) + MPI_BSEND_OVERHEAD)];
	long *source = (long *)out, *target = (long *)in;
	for (int key = 0, bytes; key < SIZES * SHAPES; key++) {
		struct shape sent = shape(key, elements(key / SHAPES)), received = shape(key + key / SHAPES, sent.n);
		MPI_Request requests[2];
		void *buffer;
		describe(name, &sent, &received);
		MPI_Buffer_attach(attached, sizeof attached);
		if (persists) {
			MPI_Recv_init(target, received.count, received.type, left, key, WORLD, &requests[0]);
			send(source, sent.count, sent.type, right, key, WORLD, &requests[1]);
		}
		for (int turn = 0; turn < (persists ? 3 : 1); turn++) {
			spread(source, &sent, rank, key + turn);
			spread(target, &received, rank, -1);
			if (persists) {
				MPI_Startall(2, requests);
			} else {
				MPI_Irecv(target, received.count, received.type, left, key, WORLD, &requests[0]);
				send(source, sent.count, sent.type, right, key, WORLD, &requests[1]);
			}
			finish_all(requests, 2);
			CHECK(has(target, &received, term(left, key + turn), 1));
		}
		for (int i = 0; persists && i < 2; i++)
			MPI_Request_free(&requests[i]);
		MPI_Buffer_detach(&buffer, &bytes);
		release(&sent);
		release(&received);
	}
}

/* Members of several types, with padding between them, at absolute addresses. */
static void records(void)
{
	static struct record { char c; double d; int i; } sent[700], received[700];
	MPI_Datatype members[] = {MPI_CHAR, MPI_DOUBLE, MPI_INT}, record, all;
	MPI_Aint places[] = {offsetof(struct record, c), offsetof(struct record, d), offsetof(struct record, i)}, address;
	MPI_Request requests[2];
	for (int i = 0; i < COUNT(sent); i++)
		sent[i] = (struct record){i % 100, term(rank, i), i + rank};
	MPI_Type_create_struct(3, (int[]){1, 1, 1}, places, members, &record);
	MPI_Get_address(sent, &address);
	MPI_Type_create_hindexed(1, (int[]){COUNT(sent)}, &address, record, &all);
	MPI_Type_commit(&record);
	MPI_Type_commit(&all);
	MPI_Irecv(received, COUNT(received), record, left, 0, WORLD, &requests[0]);
	MPI_Isend(MPI_BOTTOM, 1, all, right, 0, WORLD, &requests[1]);
	finish_all(requests, 2);
	for (int i = 0; i < COUNT(sent); i++)
		CHECK(received[i].c == i % 100 && received[i].d == term(left, i) && received[i].i == i + left);
	MPI_Type_free(&record);
	MPI_Type_free(&all);
}

void types(void)
{
	records();
	exchange("MPI_Isend", MPI_Isend, 0);
	exchange("MPI_Issend", MPI_Issend, 0);
	exchange("MPI_Ibsend", MPI_Ibsend, 0);
}

void persistent(void)
{
	exchange("MPI_Send_init", MPI_Send_init, 1);
	exchange("MPI_Ssend_init", MPI_Ssend_init, 1);
	exchange("MPI_Bsend_init", MPI_Bsend_init, 1);
}
