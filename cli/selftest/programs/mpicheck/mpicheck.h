/* What the parts of mpicheck share. main.c describes the program. */
#define _DEFAULT_SOURCE
#include <mpi.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define WORLD MPI_COMM_WORLD
#define COUNT(array) ((int)(sizeof(array) / sizeof *(array)))
#define CHECK(ok) ((ok) ? (void)0 : wrong(__FILE__, __LINE__, #ok))

enum { LONGEST = 4 << 20, MAX_RANKS = 64 };

extern int rank, size, left, right, longest;
extern long round_number;       /* 0 in the last round */
extern unsigned char *out, *in; /* of LONGEST bytes */
extern _Atomic uint64_t digest; /* a sum, so the order of arrival does not matter */

/* A shape is n longs, as count items of a type. Number i is at index at[i] of a buffer of SPAN(n) longs. */
struct shape {
	const char *name;
	MPI_Datatype type;
	int count, n, *at;
};
enum { CONTIGUOUS, VECTOR, ROW, TILE, STRUCT, OFFSET, INDEXED, RESIZED, SHAPES };
enum { SIZES = 3, MOST = 12000 };
#define SPAN(n) (3 * (n) + 16)

/* main.c */
/* describe names the call and its two datatypes in the message of a CHECK; NULL ends that. */
void describe(const char *call, const struct shape *here, const struct shape *there);
void wrong(const char *file, int line, const char *what);
int capped(int bytes);
void fill(unsigned char *buffer, int bytes, int key);
int holds(const unsigned char *buffer, int bytes, int sender, int key);
void idle(int tries);
MPI_Status finish(MPI_Request *request);
void finish_all(MPI_Request *requests, int n);
void barrier(void);

/* types.c */
int elements(int size_class);
struct shape shape(int kind, int n);
void release(struct shape *s);
long term(int sender, int key);
void spread(long *buffer, const struct shape *s, int sender, int key);
int has(const long *buffer, const struct shape *s, long first, long step);

/* windows.c */
void free_windows(void);

/* The parts. */
void sizes(void), wildcards(void), order(void), ssend(void), probe(void), cancel(void);
void cancel_send(void), truncation(void), flood(void), threads(void), types(void), persistent(void);
void collectives(void), typed_collectives(void), files(void);
void fence(void), post_start(void), lock(void), lock_all(void), requests(void), atomics(void), ordering(void);
