/* BT, block tridiagonal (RNR-94-007, chapter 3): the matrix of a step is taken
 * as a product of one factor for each direction, and each factor is a
 * tridiagonal system of 5x5 blocks on every grid line. flow.h has the
 * equations.
 *
 * The distribution is not NPB's multi-partition: a rank has one box, and lines
 * that cross boxes are solved in a pipeline, with one message per plane. So the
 * number of ranks is a power of two, not a square, and times on several ranks
 * are not to be compared with NPB's. */
#include "flow.h"

#include <string.h>

static const struct flow_class classes[] = {
	{ 12, 60, 1e-2,
	  { 1.7034283709541311e-1, 1.2975252070034097e-2, 3.2527926989486055e-2, 2.6436421275166801e-2, 1.9211784131744430e-1 },
	  { 4.9976913345811579e-4, 4.5195666782961927e-5, 7.3973765172921357e-5, 7.3821238632439731e-5, 8.9269630987491446e-4 } },
	{ 24, 200, 8e-4,
	  { 0.1125590409344e3, 0.1180007595731e2, 0.2710329767846e2, 0.2469174937669e2, 0.2638427874317e3 },
	  { 0.4419655736008e1, 0.4638531260002, 0.1011551749967e1, 0.9235878729944, 0.1018045837718e2 } },
	{ 64, 200, 8e-4,
	  { 1.0806346714637264e2, 1.1319730901220813e1, 2.5974354511582465e1, 2.3665622544678910e1, 2.5278963211748344e2 },
	  { 4.2348416040525025, 4.4390282496995698e-1, 9.6692480136345650e-1, 8.8302063039765474e-1, 9.7379901770829278 } },
	{ 102, 200, 3e-4,
	  { 1.4233597229287254e3, 9.9330522590150238e1, 3.5646025644535285e2, 3.2485447959084092e2, 3.2707541254659363e3 },
	  { 5.2969847140936856e1, 4.4632896115670668, 1.3122573342210174e1, 1.2006925323559144e1, 1.2459576151035986e2 } },
	{ 162, 200, 1e-4,
	  { 0.62398116551764615e4, 0.50793239190423964e3, 0.15423530093013596e4, 0.13302387929291190e4, 0.11604087428436455e5 },
	  { 0.16462008369091265e3, 0.11497107903824313e2, 0.41207446207461508e2, 0.37087651059694167e2, 0.36211053051841265e3 } },
};

/* What elimination leaves of a point's equations: x + next x' = r, where x'
 * belongs to the point after it. */
struct row { block next; state r; };

/* c -= a b. */
static inline void subtract_product(block c, block a, block b)
{
	for (int i = 0; i < 5; i++)
		for (int j = 0; j < 5; j++)
			c[i][j] -= a[i][0] * b[0][j] + a[i][1] * b[1][j] + a[i][2] * b[2][j]
				+ a[i][3] * b[3][j] + a[i][4] * b[4][j];
}

/* Multiplies row by the inverse of b, which is used up. The diagonal of b is
 * large enough to do without a search for pivots. */
static inline void divide(struct row *row, block b)
{
#pragma GCC unroll 5
	for (int k = 0; k < 5; k++) {
		const double scale = 1 / b[k][k];

		for (int j = k + 1; j < 5; j++)
			b[k][j] *= scale;
		for (int j = 0; j < 5; j++)
			row->next[k][j] *= scale;
		row->r[k] *= scale;
#pragma GCC unroll 5
		for (int i = 0; i < 5; i++) {
			if (i == k)
				continue;
			for (int j = k + 1; j < 5; j++)
				b[i][j] -= b[i][k] * b[k][j];
			for (int j = 0; j < 5; j++)
				row->next[i][j] -= b[i][k] * row->next[k][j];
			row->r[i] -= b[i][k] * row->r[k];
		}
	}
}

/* carry is the row of the point before. */
static void eliminate(int d, int p, double *kept, double *carry)
{
	const struct flow_weights w = flow_weights();
	const int s = flow.stride[d];
	struct gas behind = gas_of(flow.u[p - s]), here = gas_of(flow.u[p]);
	block *next = (block *)kept;
	struct row row;

	memcpy(&row, carry, sizeof row);
	for (int i = 0; i < flow.n[d]; i++, p += s) {
		const struct gas ahead = gas_of(flow.u[p + s]);
		block tie, diagonal;

		flow_tie(tie, &behind, d, -1, w);
		flow_diagonal(diagonal, &here, d, d, w);
		subtract_product(diagonal, tie, row.next);
		block_subtract(flow.r[p], tie, row.r);
		flow_tie(row.next, &ahead, d, 1, w);
		memcpy(row.r, flow.r[p], sizeof row.r);
		divide(&row, diagonal);
		memcpy(next[i], row.next, sizeof row.next);
		memcpy(flow.r[p], row.r, sizeof row.r);
		behind = here;
		here = ahead;
	}
	memcpy(carry, &row, sizeof row);
}

/* carry is the solution at the point after. */
static void substitute(int d, int p, double *kept, double *carry)
{
	block *next = (block *)kept;
	const double *known = carry;

	for (int i = flow.n[d] - 1; i >= 0; i--) {
		double *x = flow.r[p + i * flow.stride[d]];

		block_subtract(x, next[i], known);
		known = x;
	}
	memcpy(carry, known, sizeof(state));
}

static void solve(void)
{
	static const struct flow_line_solver solver = {
		sizeof(block) / sizeof(double), sizeof(struct row) / sizeof(double), 5, eliminate, substitute,
	};

	flow_solve_lines(&solver);
}

int main(int argc, char **argv)
{
	double seconds, n;

	flow_start(&argc, &argv, "BT", classes);
	seconds = flow_march(solve, 1);
	n = flow.class->n;
	return flow_finish("bt", flow_verify(), seconds, ((3478.8 * n - 17655.7) * n + 28023.7) * n);
}
