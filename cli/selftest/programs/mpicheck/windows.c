/* One-sided calls: each with every shape, under each kind of synchronisation. */
#include "mpicheck.h"
#include <ctype.h>

enum { SLOT = SPAN(MOST), WORDS = SHAPES * SLOT }; /* a window has a slot for each shape */
enum mode { FENCE, POST_START, LOCK, LOCK_ALL, REQUESTS }; /* the last is LOCK_ALL with MPI_Rput and the like */
enum { CREATED, ALLOCATED, DYNAMIC, FLAVORS };

/* Windows last, so that checkpoints find them. */
static struct window {
	MPI_Win handle;
	long *mine;
	MPI_Aint start[MAX_RANKS]; /* the displacement of each rank's memory, in bytes */
} windows[FLAVORS];

static struct window *window(int flavor)
{
	struct window *w = &windows[flavor % FLAVORS];
	MPI_Aint bytes = WORDS * sizeof(long), address;
	if (w->mine)
		return w;
	if (w == &windows[ALLOCATED]) {
		MPI_Win_allocate(bytes, 1, MPI_INFO_NULL, WORLD, &w->mine, &w->handle);
		return w;
	}
	CHECK(w->mine = malloc(bytes));
	if (w == &windows[CREATED]) {
		MPI_Win_create(w->mine, bytes, 1, MPI_INFO_NULL, WORLD, &w->handle);
		return w;
	}
	MPI_Win_create_dynamic(MPI_INFO_NULL, WORLD, &w->handle);
	MPI_Win_attach(w->handle, w->mine, bytes);
	MPI_Get_address(w->mine, &address);
	MPI_Allgather(&address, 1, MPI_AINT, w->start, 1, MPI_AINT, WORLD);
	return w;
}

void free_windows(void)
{
	if (windows[DYNAMIC].mine)
		MPI_Win_detach(windows[DYNAMIC].handle, windows[DYNAMIC].mine);
	for (int i = 0; i < FLAVORS; i++)
		if (windows[i].mine)
			MPI_Win_free(&windows[i].handle);
}

static MPI_Group group_of(int member)
{
	MPI_Group all, one;
	MPI_Comm_group(WORLD, &all);
	MPI_Group_incl(all, 1, &member, &one);
	MPI_Group_free(&all);
	return one;
}

/* begin lets this rank reach the right one's memory, as that has left it. */
static void begin(enum mode mode, MPI_Win win)
{
	MPI_Group origin = group_of(left), target = group_of(right);
	if (mode == FENCE) {
		MPI_Win_fence(MPI_MODE_NOPRECEDE, win);
	} else if (mode == POST_START) {
		MPI_Win_post(origin, 0, win);
		MPI_Win_start(target, 0, win);
	} else if (mode == LOCK) {
		barrier();
		MPI_Win_lock(MPI_LOCK_EXCLUSIVE, right, 0, win);
	} else {
		MPI_Win_sync(win);
		barrier();
	}
	MPI_Group_free(&origin);
	MPI_Group_free(&target);
}

/* end returns when the calls of this rank and of the left one are complete. */
static void end(enum mode mode, MPI_Win win)
{
	if (mode == FENCE) {
		MPI_Win_fence(MPI_MODE_NOSUCCEED, win);
	} else if (mode == POST_START) {
		MPI_Win_complete(win);
		MPI_Win_wait(win);
	} else if (mode == LOCK) {
		MPI_Win_unlock(right, win);
		barrier();
	} else {
		MPI_Win_flush(right, win);
		barrier();
		MPI_Win_sync(win);
	}
}

enum call { PUT, GET, ACCUMULATE, GET_ACCUMULATE };

/* issue makes a call, or its counterpart with a request. */
static void issue(enum call call, MPI_Op op, const long *source, long *result, const struct shape *own, MPI_Aint place,
		  const struct shape *target, MPI_Win win, MPI_Request *request)
{
#define OWN(buffer) buffer, own->count, own->type
#define TARGET right, place, target->count, target->type
	if (call == PUT)
		request ? MPI_Rput(OWN(source), TARGET, win, request) : MPI_Put(OWN(source), TARGET, win);
	else if (call == GET)
		request ? MPI_Rget(OWN(result), TARGET, win, request) : MPI_Get(OWN(result), TARGET, win);
	else if (call == ACCUMULATE && request)
		MPI_Raccumulate(OWN(source), TARGET, op, win, request);
	else if (call == ACCUMULATE)
		MPI_Accumulate(OWN(source), TARGET, op, win);
	else if (request)
		MPI_Rget_accumulate(OWN(source), OWN(result), TARGET, op, win, request);
	else
		MPI_Get_accumulate(OWN(source), OWN(result), TARGET, op, win);
}

/* epoch makes a call for each shape of the target. Key varies the origin's shapes. */
static void epoch(enum mode mode, struct window *w, const char *name, enum call call, MPI_Op op, int n, int key)
{
	long *source = (long *)out, *result = (long *)in, old = term(rank, key), sent = term(left, -key);
	struct shape own[SHAPES], target[SHAPES];
	MPI_Request pending[SHAPES];
	char label[60];
	snprintf(label, sizeof label, "MPI_%s%c%s", mode == REQUESTS ? "R" : "", mode == REQUESTS ? tolower(*name) : *name, name + 1);
	for (int i = 0; i < SHAPES; i++) {
		target[i] = shape(i, n), own[i] = shape(i + key, n);
		spread(w->mine + i * SLOT, &target[i], rank, key);
		spread(source + i * SLOT, &own[i], rank, -key);
		spread(result + i * SLOT, &own[i], rank, 0);
	}
	begin(mode, w->handle);
	for (int i = 0; i < SHAPES; i++)
		issue(call, op, source + i * SLOT, result + i * SLOT, &own[i], w->start[right] + i * SLOT * sizeof(long),
		      &target[i], w->handle, mode == REQUESTS ? &pending[i] : NULL);
	if (mode == REQUESTS)
		finish_all(pending, SHAPES);
	else
		end(mode, w->handle);
	for (int i = 0; i < SHAPES && (call == GET || call == GET_ACCUMULATE); i++) {
		describe(label, &own[i], &target[i]);
		CHECK(has(result + i * SLOT, &own[i], term(right, key), 1));
	}
	if (mode == REQUESTS)
		end(mode, w->handle);
	for (int i = 0; i < SHAPES; i++) {
		long want = op == MPI_SUM ? old + sent : op == MPI_REPLACE ? sent : old;
		describe(label, &own[i], &target[i]);
		CHECK(has(w->mine + i * SLOT, &target[i], want, op == MPI_SUM ? 2 : 1));
		release(&own[i]);
		release(&target[i]);
	}
}

static void all_calls(enum mode mode)
{
	const struct {
		const char *name;
		enum call call;
		MPI_Op op;
	} calls[] = {
		{"Put", PUT, MPI_REPLACE},
		{"Get", GET, MPI_NO_OP},
		{"Accumulate with MPI_REPLACE", ACCUMULATE, MPI_REPLACE},
		{"Accumulate with MPI_SUM", ACCUMULATE, MPI_SUM},
		{"Get_accumulate with MPI_NO_OP", GET_ACCUMULATE, MPI_NO_OP},
		{"Get_accumulate with MPI_REPLACE", GET_ACCUMULATE, MPI_REPLACE},
		{"Get_accumulate with MPI_SUM", GET_ACCUMULATE, MPI_SUM},
	};
	for (int size_class = 0, key = 1; size_class < SIZES; size_class++) {
		struct window *w = window(mode + size_class);
		if (mode >= LOCK_ALL)
			MPI_Win_lock_all(0, w->handle);
		for (int i = 0; i < COUNT(calls); i++, key++)
			epoch(mode, w, calls[i].name, calls[i].call, calls[i].op, elements(size_class), key + mode);
		if (mode >= LOCK_ALL)
			MPI_Win_unlock_all(w->handle);
		barrier();
	}
}

void fence(void) { all_calls(FENCE); }
void post_start(void) { all_calls(POST_START); }
void lock(void) { all_calls(LOCK); }
void lock_all(void) { all_calls(LOCK_ALL); }
void requests(void) { all_calls(REQUESTS); }

/* Every rank draws another ticket, exactly one becomes the owner, and no term of a sum is lost. */
void atomics(void)
{
	enum { TICKETS, OWNER, SUM };
	for (int flavor = 0; flavor < FLAVORS; flavor++) {
		long one = 1, nobody = 0, me = rank + 1, ticket, owner, totals[2];
		int root = (round_number + flavor) % size;
		struct window *w = window(flavor);
		MPI_Request request;
		memset(w->mine, 0, 3 * sizeof(long));
		barrier();
		MPI_Win_lock(MPI_LOCK_SHARED, root, 0, w->handle);
		MPI_Fetch_and_op(&one, &ticket, MPI_LONG, root, w->start[root] + TICKETS * sizeof(long), MPI_SUM, w->handle);
		MPI_Compare_and_swap(&me, &nobody, &owner, MPI_LONG, root, w->start[root] + OWNER * sizeof(long), w->handle);
		MPI_Accumulate(&me, 1, MPI_LONG, root, w->start[root] + SUM * sizeof(long), 1, MPI_LONG, MPI_SUM, w->handle);
		MPI_Win_unlock(root, w->handle);
		long drawn[2] = {ticket, owner == nobody};
		MPI_Iallreduce(drawn, totals, 2, MPI_LONG, MPI_SUM, WORLD, &request);
		finish(&request);
		CHECK(totals[0] == size * (size - 1) / 2 && totals[1] == 1);
		CHECK(rank != root || w->mine[SUM] == size * (size + 1) / 2);
	}
}

/* Accumulating calls of one rank take effect in their order, without a flush between them. */
void ordering(void)
{
	enum { N = 600 };
	static long values[N], before[N];
	struct window *w = window(round_number);
	w->mine[0] = -1;
	barrier();
	MPI_Win_lock(MPI_LOCK_SHARED, right, 0, w->handle);
	for (int i = 0; i < N; i++) {
		values[i] = i;
		MPI_Fetch_and_op(&values[i], &before[i], MPI_LONG, right, w->start[right], MPI_REPLACE, w->handle);
	}
	MPI_Win_unlock(right, w->handle);
	barrier();
	for (int i = 0; i < N; i++)
		CHECK(before[i] == i - 1);
	CHECK(w->mine[0] == N - 1);
}
