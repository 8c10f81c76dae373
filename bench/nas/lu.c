/* LU, lower-upper symmetric Gauss-Seidel (RNR-94-007, chapter 3; NAS-95-020 for
 * the distribution): each step makes one over-relaxed sweep up through the
 * grid and one down. flow.h has the equations.
 *
 * A point needs the new values of the three neighbours that the sweep has
 * passed. So a rank does one z-plane of its box at a time and hands the edges
 * on at once: a wavefront runs through the ranks, in many small messages. */
#include "flow.h"

#define OMEGA 1.2

static const struct flow_class classes[] = {
	{ 12, 50, 0.5,
	  { 1.6196343210976702e-2, 2.1976745164821318e-3, 1.5179927653399185e-3, 1.5029584435994323e-3, 3.4264073155896461e-2 },
	  { 6.4223319957960924e-4, 8.4144342047347926e-5, 5.8588269616485186e-5, 5.8474222595157350e-5, 1.3103347914111294e-3 } },
	{ 33, 300, 1.5e-3,
	  { 0.1236511638192e2, 0.1317228477799e1, 0.2550120713095e1, 0.2326187750252e1, 0.2826799444189e2 },
	  { 0.4867877144216, 0.5064652880982e-1, 0.9281818101960e-1, 0.8570126542733e-1, 0.1084277417792e1 } },
	{ 64, 250, 2,
	  { 7.7902107606689367e2, 6.3402765259692870e1, 1.9499249727292479e2, 1.7845301160418537e2, 1.8384760349464247e3 },
	  { 2.9964085685471943e1, 2.8194576365003349, 7.3473412698774742, 6.7139225687777051, 7.0715315688392578e1 } },
	{ 102, 250, 2,
	  { 3.5532672969982736e3, 2.6214750795310692e2, 8.8333721850952190e2, 7.7812774739425265e2, 7.3087969592545314e3 },
	  { 1.1401176380212709e2, 8.1098963655421574, 2.8480597317698308e1, 2.5905394567832939e1, 2.6054907504857413e2 } },
	{ 162, 250, 2,
	  { 1.03766980323537846e4, 8.92212458801008552e2, 2.56238814582660871e3, 2.19194343857831427e3, 1.78078057261061185e4 },
	  { 2.15986399716949279e2, 1.55789559239863600e1, 5.41318863077207766e1, 4.82262643154045421e1, 4.55902910043250358e2 } },
};

static const double integrals[] = {
	7.8418928865937083, 0.1161399311023e2, 2.6030925604886277e1, 4.7887162703308227e1, 6.66404553572181300e1,
};

static MPI_Datatype edge[2];             /* of a z-plane: across x, across y */

/* With D the diagonal and L and U the ties to the points before and after,
 * the way up (1) solves (D + OMEGA L) y = r, and the way down (-1)
 * (D + OMEGA U) x = D y. This does so for point p, in place. */
static inline void relax(int p, int way, struct flow_weights w)
{
	double *r = flow.r[p];
	state x = { 0 };
	struct gas g;
	block b;

#pragma GCC unroll 3
	for (int d = 0; d < 3; d++) {
		const int passed = p - way * flow.stride[d];

		g = gas_of(flow.u[passed]);
		flow_tie(b, &g, d, -way, w);
		block_subtract(x, b, flow.r[passed]);
	}
	g = gas_of(flow.u[p]);
	flow_diagonal(b, &g, 0, 2, w);
	/* D is triangular, so substitution is all it takes. */
#pragma GCC unroll 5
	for (int i = 0; i < 5; i++) {
		x[i] = OMEGA * x[i] + (way > 0 ? r[i] : 0);
		for (int j = 0; j < i; j++)
			x[i] -= b[i][j] * x[j];
		x[i] *= 1 / b[i][i];
		r[i] = x[i] + (way > 0 ? 0 : r[i]);
	}
}

/* Relaxes the z-plane in which the sweep begins at index corner. */
static void sweep_plane(int corner, int way)
{
	const struct flow_weights w = flow_weights();

	for (int y = 0; y < flow.n[1]; y++)
		for (int x = 0; x < flow.n[0]; x++)
			relax(corner + way * (y * flow.stride[1] + x), way, w);
}

static void sweep(int way)
{
	const int *from = way > 0 ? flow.before : flow.after, *to = way > 0 ? flow.after : flow.before;
	const int tag = way > 0 ? FLOW_TAG_FORTH : FLOW_TAG_BACK;
	int begin[3], end[3];

	for (int d = 0; d < 3; d++) {
		begin[d] = way > 0 ? 0 : flow.n[d] - 1;
		end[d] = flow.n[d] - 1 - begin[d];
	}
	for (int z = begin[2]; z != end[2] + way; z += way) {
		state *plane = &flow.r[flow_at(0, 0, z)];

		for (int d = 0; d < 2; d++)
			MPI_Recv(plane + (begin[d] - way) * flow.stride[d], 1, edge[d], from[d], tag,
				 MPI_COMM_WORLD, MPI_STATUS_IGNORE);
		sweep_plane(flow_at(begin[0], begin[1], z), way);
		for (int d = 0; d < 2; d++)
			MPI_Send(plane + end[d] * flow.stride[d], 1, edge[d], to[d], tag, MPI_COMM_WORLD);
	}
}

static void solve(void)
{
	sweep(1);
	sweep(-1);
}

/* The weight of a place in the trapezoidal rule over the six faces of the box
 * that the benchmark prescribes; it is not quite centred in the grid. */
static double surface_weight(const int place[3])
{
	const int n = flow.class->n, low[3] = { 1, 1, 2 }, high[3] = { n - 2, n - 3, n - 2 };
	int faces = 0;

	for (int d = 0; d < 3; d++) {
		if (place[d] < low[d] || place[d] > high[d])
			return 0;
		faces += place[d] == low[d] || place[d] == high[d];
	}
	/* On each of its faces it counts half for every other one that it is on. */
	return 2.0 * faces / (1 << faces) * flow.h * flow.h;
}

static double pressure_integral(void)
{
	double mine = 0, all;
	int place[3];

	for (int p = 0; p < flow.points; p++)
		if (flow_locate(p, place)) {
			const struct gas g = gas_of(flow.u[p]);

			mine += surface_weight(place) * gas_pressure(flow.u[p], &g);
		}
	MPI_Allreduce(&mine, &all, 1, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
	return all;
}

int main(int argc, char **argv)
{
	double seconds, n;
	int ok;

	flow_start(&argc, &argv, "LU", classes);
	for (int d = 0; d < 2; d++) {
		MPI_Type_vector(flow.n[1 - d], 5, 5 * flow.stride[1 - d], MPI_DOUBLE, &edge[d]);
		MPI_Type_commit(&edge[d]);
	}
	seconds = flow_march(solve, 1 / (OMEGA * (2 - OMEGA)));
	ok = flow_verify();
	ok &= flow_check("surface integral", pressure_integral(), integrals[nas_class()]);
	for (int d = 0; d < 2; d++)
		MPI_Type_free(&edge[d]);
	n = flow.class->n;
	return flow_finish("lu", ok, seconds, ((1984.77 * n - 10923.3) * n + 27770.9) * n - 144010);
}
