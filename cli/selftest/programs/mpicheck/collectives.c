/* Collective calls, and files that the ranks write together. */
#include "mpicheck.h"

void collectives(void)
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

/* The same through derived types, and with an operation that does not commute. */
static void keep_first(void *earlier, void *later, int *n, MPI_Datatype *type)
{
	(void)type;
	memcpy(later, earlier, *n * sizeof(long));
}

void typed_collectives(void)
{
	long *source = (long *)out, *target = (long *)in, own = rank + 1, result;
	int root = round_number % size;
	MPI_Request request;
	for (int key = 0; key < SIZES * SHAPES; key++) {
		struct shape s = shape(key, elements(key / SHAPES));
		describe("MPI_Bcast", &s, &s);
		spread(target, &s, rank, key);
		MPI_Bcast(target, s.count, s.type, root, WORLD);
		CHECK(has(target, &s, term(root, key), 1));
		release(&s);
	}
	describe(NULL, NULL, NULL);
	MPI_Op first;
	MPI_Op_create(keep_first, 0, &first);
	source[0] = term(rank, 0);
	MPI_Iallreduce(source, target, 1, MPI_LONG, first, WORLD, &request);
	finish(&request);
	CHECK(target[0] == term(0, 0));
	MPI_Op_free(&first);
	MPI_Scan(&own, &result, 1, MPI_LONG, MPI_SUM, WORLD);
	CHECK(result == own * (own + 1) / 2);
}

/* Ranks write their interleaved columns of a file together, and read their neighbour's alone. The file is in
 * the working directory, which all ranks must share. */
void files(void)
{
	for (int key = 0; key < SIZES; key++) {
		struct shape s = shape(ROW + key, elements(key));
		int block = s.n / 4;
		MPI_Datatype column;
		MPI_File file;
		MPI_Type_vector(4, block, block * size, MPI_LONG, &column);
		MPI_Type_commit(&column);
		describe("MPI_File_write_all", &s, &s);
		CHECK(!MPI_File_open(WORLD, "mpicheck.dat", MPI_MODE_CREATE | MPI_MODE_WRONLY, MPI_INFO_NULL, &file));
		CHECK(!MPI_File_set_view(file, rank * block * sizeof(long), MPI_LONG, column, "native", MPI_INFO_NULL));
		spread((long *)out, &s, rank, key);
		CHECK(!MPI_File_write_all(file, out, s.count, s.type, MPI_STATUS_IGNORE));
		CHECK(!MPI_File_close(&file));
		barrier();
		CHECK(!MPI_File_open(WORLD, "mpicheck.dat", MPI_MODE_RDONLY | MPI_MODE_DELETE_ON_CLOSE, MPI_INFO_NULL, &file));
		CHECK(!MPI_File_set_view(file, left * block * sizeof(long), MPI_LONG, column, "native", MPI_INFO_NULL));
		spread((long *)in, &s, rank, -1);
		CHECK(!MPI_File_read(file, in, s.count, s.type, MPI_STATUS_IGNORE));
		CHECK(has((long *)in, &s, term(left, key), 1));
		CHECK(!MPI_File_close(&file));
		barrier();
		MPI_Type_free(&column);
		release(&s);
	}
}
