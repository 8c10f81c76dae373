/* FT, a diffusion equation solved by Fourier transforms (RNR-94-007): a random
 * field is transformed once; every iteration damps its spectrum and transforms
 * that back. Each transform moves the whole grid with one Alltoall, and each
 * iteration rewrites two thirds of the memory, so this is the kernel whose
 * images gain least from the one before.
 *
 * In space a rank holds a slab of z, as [its z][y][x]; in the spectrum a slab
 * of y, as [z][its y][x]. Lines along x are never cut, so the transpose only
 * has to move whole rows. */
#include "nas.h"

#include <complex.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#define ALPHA 1e-6
#define SAMPLES 1024
#define TOLERANCE 1e-12
#define MAX_SIDE 512
#define MAX_ITERATIONS 20

/* Lines that are transformed side by side. The innermost loops run across
 * them, which the compiler turns into vector code, and a walk along y or z uses
 * all of each cache line that it fetches. Divides every side of every class. */
#define LANES 16

static const struct class {
	int nx, ny, nz, niter;
	double checksum[MAX_ITERATIONS][2]; /* as published: real, imaginary */
} classes[] = {
	{ 64, 64, 64, 6, {
		{ 5.546087004964e2, 4.845363331978e2 }, { 5.546385409189e2, 4.865304269511e2 },
		{ 5.546148406171e2, 4.883910722336e2 }, { 5.545423607415e2, 4.901273169046e2 },
		{ 5.544255039624e2, 4.917475857993e2 }, { 5.542683411902e2, 4.932597244941e2 },
	} },
	{ 128, 128, 32, 6, {
		{ 5.673612178944e2, 5.293246849175e2 }, { 5.631436885271e2, 5.282149986629e2 },
		{ 5.594024089970e2, 5.270996558037e2 }, { 5.560698047020e2, 5.260027904925e2 },
		{ 5.530898991250e2, 5.249400845633e2 }, { 5.504159734538e2, 5.239212247086e2 },
	} },
	{ 256, 256, 128, 6, {
		{ 5.046735008193e2, 5.114047905510e2 }, { 5.059412319734e2, 5.098809666433e2 },
		{ 5.069376896287e2, 5.098144042213e2 }, { 5.077892868474e2, 5.101336130759e2 },
		{ 5.085233095391e2, 5.104914655194e2 }, { 5.091487099959e2, 5.107917842803e2 },
	} },
	{ 512, 256, 256, 20, {
		{ 5.177643571579e2, 5.077803458597e2 }, { 5.154521291263e2, 5.088249431599e2 },
		{ 5.146409228649e2, 5.096208912659e2 }, { 5.142378756213e2, 5.101023387619e2 },
		{ 5.139626667737e2, 5.103976610617e2 }, { 5.137423460082e2, 5.105948019802e2 },
		{ 5.135547056878e2, 5.107404165783e2 }, { 5.133910925466e2, 5.108576573661e2 },
		{ 5.132470705390e2, 5.109577278523e2 }, { 5.131197729984e2, 5.110460304483e2 },
		{ 5.130070319283e2, 5.111252433800e2 }, { 5.129070537032e2, 5.111968077718e2 },
		{ 5.128182883502e2, 5.112616233064e2 }, { 5.127393733383e2, 5.113203605551e2 },
		{ 5.126691062020e2, 5.113735928093e2 }, { 5.126064276004e2, 5.114218460548e2 },
		{ 5.125504076570e2, 5.114656139760e2 }, { 5.125002331720e2, 5.115053595966e2 },
		{ 5.124551951846e2, 5.115415130407e2 }, { 5.124146770029e2, 5.115744692211e2 },
	} },
	{ 512, 512, 512, 20, {
		{ 5.195078707457e2, 5.149019699238e2 }, { 5.155422171134e2, 5.127578201997e2 },
		{ 5.144678022222e2, 5.122251847514e2 }, { 5.140150594328e2, 5.121090289018e2 },
		{ 5.137550426810e2, 5.121143685824e2 }, { 5.135811056728e2, 5.121496764568e2 },
		{ 5.134569343165e2, 5.121870921893e2 }, { 5.133651975661e2, 5.122193250322e2 },
		{ 5.132955192805e2, 5.122454735794e2 }, { 5.132410471738e2, 5.122663649603e2 },
		{ 5.131971141679e2, 5.122830879827e2 }, { 5.131605205716e2, 5.122965869718e2 },
		{ 5.131290734194e2, 5.123075927445e2 }, { 5.131012720314e2, 5.123166486553e2 },
		{ 5.130760908195e2, 5.123241541685e2 }, { 5.130528295923e2, 5.123304037599e2 },
		{ 5.130310107773e2, 5.123356167976e2 }, { 5.130103090133e2, 5.123399592211e2 },
		{ 5.129905029333e2, 5.123435588985e2 }, { 5.129714421109e2, 5.123465164008e2 },
	} },
};

/* One point of each of LANES lines. */
struct points {
	double re[LANES], im[LANES];
};

enum direction { FORWARD = 1, BACKWARD = -1 };

static int nx, ny, nz;
static int my_ny, my_nz;        /* thickness of this rank's slabs */
static size_t my_points;
static double complex *spectrum; /* of the field at time 0 */
static double complex *field;    /* in space; also the spectrum on its way there */
static double complex *parcels;  /* [rank][its z][that rank's y][x], for Alltoall */
static double complex root[MAX_SIDE]; /* exp(-2 pi i k / MAX_SIDE) */

/* Stores (re + i im) w in one lane. Written out because C's complex product
 * looks for infinities, which keeps it from being vectorized. */
static inline void put_turned(struct points *to, int lane, double re, double im, double complex w)
{
	to->re[lane] = re * creal(w) - im * cimag(w);
	to->im[lane] = re * cimag(w) + im * creal(w);
}

/* A transform of length four: reads in[0], in[gap], in[2 gap] and
 * in[3 gap], writes out[0], out[ways], ... turned by the powers of root[k]. */
static void butterfly(const struct points *restrict in, int gap, struct points *restrict out, int ways, int k)
{
	const struct points *a = in, *b = a + gap, *c = b + gap, *d = c + gap;
	const double complex w1 = root[k], w2 = root[2 * k], w3 = root[3 * k];

	for (int l = 0; l < LANES; l++) {
		const double ac_re = a->re[l] + c->re[l], ac_im = a->im[l] + c->im[l];
		const double bd_re = b->re[l] + d->re[l], bd_im = b->im[l] + d->im[l];
		const double u_re = a->re[l] - c->re[l], u_im = a->im[l] - c->im[l];
		/* v = -i (b - d) */
		const double v_re = b->im[l] - d->im[l], v_im = d->re[l] - b->re[l];

		out->re[l] = ac_re + bd_re;
		out->im[l] = ac_im + bd_im;
		put_turned(out + ways, l, u_re + v_re, u_im + v_im, w1);
		put_turned(out + 2 * ways, l, ac_re - bd_re, ac_im - bd_im, w2);
		put_turned(out + 3 * ways, l, u_re - v_re, u_im - v_im, w3);
	}
}

/* A transform of length two, in place. */
static void sum_and_difference(struct points *restrict a, struct points *restrict b)
{
	for (int l = 0; l < LANES; l++) {
		const double re = a->re[l] - b->re[l], im = a->im[l] - b->im[l];

		a->re[l] += b->re[l];
		a->im[l] += b->im[l];
		b->re[l] = re;
		b->im[l] = im;
	}
}

/* The forward transform of length n in Stockham's order, which needs no bit
 * reversal: each pass turns `ways` interleaved transforms into four times as
 * many of a quarter of the length. Returns the buffer that has the result. */
static struct points *stockham(struct points *from, struct points *to, int n)
{
	int ways = 1;

	for (; 4 * ways <= n; ways *= 4) {
		struct points *const used = from;

		for (int at = 0; at < n / 4; at += ways)
			for (int w = 0; w < ways; w++)
				butterfly(from + at + w, n / 4, to + 4 * at + w, ways, at * (MAX_SIDE / n));
		from = to;
		to = used;
	}
	if (ways < n)
		for (int w = 0; w < ways; w++)
			sum_and_difference(from + w, from + ways + w);
	return from;
}

/* Transforms lines of n points in place and does not scale them. Point i of
 * line j is data[i along + j across]. The backward transform is the forward one
 * between two conjugations, which cost nothing while the points are copied. */
static void transform(double complex *data, int n, size_t along, size_t lines, size_t across, enum direction sign)
{
	static struct points one[MAX_SIDE], other[MAX_SIDE];

	for (size_t j = 0; j < lines; j += LANES, data += LANES * across) {
		const struct points *result;

		for (int i = 0; i < n; i++)
			for (int l = 0; l < LANES; l++) {
				one[i].re[l] = creal(data[i * along + l * across]);
				one[i].im[l] = cimag(data[i * along + l * across]) * sign;
			}
		result = stockham(one, other, n);
		for (int i = 0; i < n; i++)
			for (int l = 0; l < LANES; l++)
				data[i * along + l * across] = CMPLX(result[i].re[l], result[i].im[l] * sign);
	}
}

static void transform_xy(double complex *plane, enum direction sign)
{
	transform(plane, nx, 1, ny, nx, sign);
	transform(plane, ny, nx, nx, 1, sign);
}

static void transform_z(double complex *slab, enum direction sign)
{
	const size_t lines = (size_t)my_ny * nx;

	transform(slab, nz, lines, lines, 1, sign);
}

/* Copies plane z of the field to the parcels (FORWARD) or from them. One plane
 * at a time, so that it is still in the cache for its transform. */
static void copy_plane(int z, enum direction way)
{
	const size_t strip = (size_t)my_ny * nx;

	for (int r = 0; r < nas_size; r++) {
		double complex *in_field = field + ((size_t)z * nas_size + r) * strip;
		double complex *in_parcel = parcels + ((size_t)r * my_nz + z) * strip;

		if (way == FORWARD)
			memcpy(in_parcel, in_field, strip * sizeof *field);
		else
			memcpy(in_field, in_parcel, strip * sizeof *field);
	}
}

/* A slab of y needs no packing: what belongs to one rank's z lies together. */
static void transpose(const double complex *from, double complex *to)
{
	const int each = (int)(my_points / nas_size);

	MPI_Alltoall(from, each, MPI_C_DOUBLE_COMPLEX, to, each, MPI_C_DOUBLE_COMPLEX, MPI_COMM_WORLD);
}

/* Fills the field with this rank's stretch of one sequence of random numbers,
 * so that it is the same on any number of ranks. */
static void make_field(void)
{
	uint64_t seed = (UINT64_C(314159265) * nas_power(NAS_A, 2 * my_points * nas_rank)) & NAS_MASK;

	for (size_t i = 0; i < my_points; i++) {
		const double re = nas_random(&seed, NAS_A);

		field[i] = CMPLX(re, nas_random(&seed, NAS_A));
	}
}

static void make_spectrum(void)
{
	for (int z = 0; z < my_nz; z++) {
		transform_xy(field + (size_t)z * ny * nx, FORWARD);
		copy_plane(z, FORWARD);
	}
	transpose(parcels, spectrum);
	transform_z(spectrum, FORWARD);
}

/* What is left at time t of the n waves along one axis. The upper half of the
 * indices stands for the negative wave numbers. */
static void decay(double *left, int n, int t)
{
	for (int i = 0; i < n; i++) {
		const double k = i < n / 2 ? i : i - n;

		left[i] = exp(-4 * ALPHA * M_PI * M_PI * k * k * t);
	}
}

/* Writes the spectrum at time t to the field. The decay of a wave is the product
 * of those along the axes, which saves a table as large as the grid. */
static void damp(int t)
{
	double along_x[MAX_SIDE], along_y[MAX_SIDE], along_z[MAX_SIDE];
	size_t i = 0;

	decay(along_x, nx, t);
	decay(along_y, ny, t);
	decay(along_z, nz, t);
	for (int z = 0; z < nz; z++)
		for (int y = 0; y < my_ny; y++) {
			const double row = along_z[z] * along_y[nas_rank * my_ny + y];

			for (int x = 0; x < nx; x++, i++)
				field[i] = spectrum[i] * (row * along_x[x]);
		}
}

/* Makes the field at time t, too large by the number of points of the grid. */
static void solve(int t)
{
	damp(t);
	transform_z(field, BACKWARD);
	transpose(field, parcels);
	for (int z = 0; z < my_nz; z++) {
		copy_plane(z, BACKWARD);
		transform_xy(field + (size_t)z * ny * nx, BACKWARD);
	}
}

/* The sum of the field over the points (j, 3j, 5j). Ranks exchange the points
 * and not their partial sums: adding zeros is exact, so the digits do not
 * depend on how many ranks there are or in which order MPI adds. */
static double complex checksum(void)
{
	double complex mine[SAMPLES] = { 0 }, all[SAMPLES], sum = 0;

	for (int j = 0; j < SAMPLES; j++) {
		const int x = j % nx, y = 3 * j % ny, z = 5 * j % nz;

		if (z / my_nz == nas_rank)
			mine[j] = field[((size_t)(z % my_nz) * ny + y) * nx + x];
	}
	MPI_Allreduce(mine, all, SAMPLES, MPI_C_DOUBLE_COMPLEX, MPI_SUM, MPI_COMM_WORLD);
	for (int j = 0; j < SAMPLES; j++)
		sum += all[j];
	return sum / ((double)nx * ny * nz);
}

/* Prints the checksum at time t and tells whether it is the published one. */
static int check(const struct class *c, int t)
{
	const double complex got = checksum();
	const double complex want = CMPLX(c->checksum[t - 1][0], c->checksum[t - 1][1]);

	nas_say("iteration %d checksum %.12e %.12e", t, creal(got), cimag(got));
	return cabs(got - want) / cabs(want) <= TOLERANCE;
}

static void set_up(const struct class *c)
{
	const int most = c->ny < c->nz ? c->ny : c->nz;

	if (nas_size > most)
		nas_fail("%d ranks: class %c has slabs for at most %d", nas_size, CLASS, most);
	nx = c->nx;
	ny = c->ny;
	nz = c->nz;
	my_ny = ny / nas_size;
	my_nz = nz / nas_size;
	my_points = (size_t)nx * ny * my_nz;
	spectrum = nas_alloc(my_points, sizeof *spectrum);
	field = nas_alloc(my_points, sizeof *field);
	parcels = nas_alloc(my_points, sizeof *parcels);
	for (int k = 0; k < MAX_SIDE; k++)
		root[k] = cexp(-2 * M_PI * I * k / MAX_SIDE);
}

/* Millions of operations, with the customary 5 n log2 n for a transform
 * whatever its radix, and 3 n for the damping. */
static double operations(int niter)
{
	const double n = (double)nx * ny * nz;

	return (5 * n * log2(n) * (niter + 1) + 3 * n * niter) / 1e6;
}

int main(int argc, char **argv)
{
	const struct class *c;
	double start;
	int right = 0;

	nas_start(&argc, &argv, "FT");
	nas_need_power_of_two();
	c = &classes[nas_class()];
	nas_say("grid %d x %d x %d, iterations %d", c->nx, c->ny, c->nz, c->niter);
	set_up(c);
	MPI_Barrier(MPI_COMM_WORLD);
	start = MPI_Wtime();
	make_field();
	make_spectrum();
	for (int t = 1; t <= c->niter; t++) {
		solve(t);
		right += check(c, t);
	}
	start = MPI_Wtime() - start;
	nas_say("right %d of %d", right, c->niter);
	return nas_finish("ft", right == c->niter, start, operations(c->niter));
}
