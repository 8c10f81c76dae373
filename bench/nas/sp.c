/* SP, scalar pentadiagonal (RNR-94-007, chapter 3): the matrix of a step is a
 * product of one factor for each direction, as in BT, but each is written in
 * the waves that travel along its direction. That leaves five scalar systems on
 * every grid line, with five diagonals because the damping is in them. flow.h
 * has the equations.
 *
 * The distribution is not NPB's multi-partition: a rank has one box, and lines
 * that cross boxes are solved in a pipeline, with one message per plane. So the
 * number of ranks is a power of two, not a square, and times on several ranks
 * are not to be compared with NPB's. */
#include "flow.h"

#include <math.h>
#include <string.h>

static const struct flow_class classes[] = {
	{ 12, 100, 1.5e-2,
	  { 2.7470315451339479e-2, 1.0360746705285417e-2, 1.6235745065095532e-2, 1.5840557224455615e-2, 3.4849040609362460e-2 },
	  { 2.7289258557377227e-5, 1.0364446640837285e-5, 1.6154798287166471e-5, 1.5750704994480102e-5, 3.4177666183390531e-5 } },
	{ 36, 400, 1.5e-3,
	  { 0.1893253733584e-2, 0.1717075447775e-3, 0.2778153350936e-3, 0.2887475409984e-3, 0.3143611161242e-2 },
	  { 0.7542088599534e-4, 0.6512852253086e-5, 0.1049092285688e-4, 0.1128838671535e-4, 0.1212845639773e-3 } },
	{ 64, 400, 1.5e-3,
	  { 2.4799822399300195, 1.1276337964368832, 1.5028977888770491, 1.4217816211695179, 2.1292113035138280 },
	  { 1.0900140297820550e-4, 3.7343951769282091e-5, 5.0092785406541633e-5, 4.7671093939528255e-5, 1.3621613399213001e-4 } },
	{ 102, 400, 1e-3,
	  { 0.6903293579998e2, 0.3095134488084e2, 0.4103336647017e2, 0.3864769009604e2, 0.5643482272596e2 },
	  { 0.9810006190188e-2, 0.1022827905670e-2, 0.1720597911692e-2, 0.1694479428231e-2, 0.1847456263981e-1 } },
	{ 162, 400, 0.67e-3,
	  { 0.5881691581829e3, 0.2454417603569e3, 0.3293829191851e3, 0.3081924971891e3, 0.4597223799176e3 },
	  { 0.2598120500183, 0.2590888922315e-1, 0.5132886416320e-1, 0.4806073419454e-1, 0.5483377491301 } },
};

/* Three of the five waves drift with the gas and so share a matrix; the other
 * two are sound, which runs ahead of the gas and against it. */
enum { DRIFT, AHEAD, AGAINST, KINDS };
static const int kind_of[5] = { DRIFT, DRIFT, DRIFT, AHEAD, AGAINST };

/* What elimination leaves of a point's equations: for each wave,
 * x + next[0] x' + next[1] x'' = r, with x' and x'' of the two points after. */
typedef double factors[KINDS][2];
struct row { factors next; state r; };

/* What a point puts into the matrices. */
struct medium { double speed[KINDS], diffusion; };

static inline double sound_speed(const struct gas *g)
{
	return sqrt(GAS_GAMMA * (GAS_GAMMA - 1) * (g->energy - g->kinetic));
}

/* Rewrites a change r of state u as changes of entropy, of the three
 * velocities, and of pressure in units of velocity. From there the waves of
 * any direction are only a sum and a difference away. */
static void to_acoustic(const state u, state r)
{
	const struct gas g = gas_of(u);
	const double slowness = 1 / sound_speed(&g);
	double pressure = r[4] + g.kinetic * r[0];

	for (int i = 0; i < 3; i++) {
		pressure -= g.v[i] * r[1 + i];
		r[1 + i] = (r[1 + i] - g.v[i] * r[0]) * g.volume;
	}
	pressure *= GAS_GAMMA - 1;
	r[0] -= pressure * slowness * slowness;
	r[4] = pressure * slowness * g.volume;
}

static void from_acoustic(const state u, state r)
{
	const struct gas g = gas_of(u);
	const double sound = sound_speed(&g), pressure = r[4] * u[0] * sound;

	r[0] += pressure / (sound * sound);
	r[4] = pressure * (1 / (GAS_GAMMA - 1)) - g.kinetic * r[0];
	for (int i = 0; i < 3; i++) {
		r[1 + i] = u[0] * r[1 + i] + g.v[i] * r[0];
		r[4] += g.v[i] * r[1 + i];
	}
}

/* The waves of direction d: entropy, the two velocities across, and sound. */
static inline void to_waves(const state r, int d, state x)
{
	x[0] = r[0];
	x[1] = r[1 + (d + 1) % 3];
	x[2] = r[1 + (d + 2) % 3];
	x[3] = r[4] + r[1 + d];
	x[4] = r[4] - r[1 + d];
}

static inline void from_waves(const state x, int d, state r)
{
	r[0] = x[0];
	r[1 + (d + 1) % 3] = x[1];
	r[1 + (d + 2) % 3] = x[2];
	r[1 + d] = 0.5 * (x[3] - x[4]);
	r[4] = 0.5 * (x[3] + x[4]);
}

/* Waves do not make dW/du diagonal, so its largest eigenvalue, that of heat,
 * stands for all. */
static inline struct medium medium_of(const state u, int d, struct flow_weights w)
{
	const struct gas g = gas_of(u);
	const double drift = w.first * u[1 + d] * g.volume, sound = w.first * sound_speed(&g);

	return (struct medium){ { drift, drift + sound, drift - sound },
		w.second * (gas_diffusion(d) + GAS_VISCOSITY * GAS_CONDUCTION * g.volume) };
}

/* Takes the two rows before out of a point's equations, whose matrices have
 * the entries band and whose right-hand sides are in row->r. */
static inline void reduce(struct row *row, const struct row before[2], double band[KINDS][5])
{
	double scale[KINDS];

	for (int k = 0; k < KINDS; k++) {
		double *a = band[k];

		for (int j = 0; j < 2; j++) {
			a[j + 1] -= a[j] * before[j].next[k][0];
			a[j + 2] -= a[j] * before[j].next[k][1];
		}
		scale[k] = 1 / a[2];
		row->next[k][0] = a[3] * scale[k];
		row->next[k][1] = a[4] * scale[k];
	}
	for (int m = 0; m < 5; m++) {
		const double *a = band[kind_of[m]];

		row->r[m] = (row->r[m] - a[0] * before[0].r[m] - a[1] * before[1].r[m]) * scale[kind_of[m]];
	}
}

/* carry is the rows of the two points before. flow.r is left in waves. */
static void eliminate(int d, int p, double *kept, double *carry)
{
	const struct flow_weights w = flow_weights();
	const double dt = flow.class->dt;
	const int s = flow.stride[d];
	struct medium behind = medium_of(flow.u[p - s], d, w), here = medium_of(flow.u[p], d, w);
	factors *next = (factors *)kept;
	struct row before[2], row;

	memcpy(before, carry, sizeof before);
	for (int i = 0; i < flow.n[d]; i++, p += s) {
		const struct medium ahead = medium_of(flow.u[p + s], d, w);
		const double *damping = flow.damping[flow.first[d] + i];
		double band[KINDS][5];

		for (int k = 0; k < KINDS; k++) {
			band[k][0] = dt * damping[0];
			band[k][1] = dt * damping[1] - behind.diffusion - behind.speed[k];
			band[k][2] = dt * damping[2] + 2 * here.diffusion + 1;
			band[k][3] = dt * damping[3] - ahead.diffusion + ahead.speed[k];
			band[k][4] = dt * damping[4];
		}
		to_waves(flow.r[p], d, row.r);
		reduce(&row, before, band);
		memcpy(next[i], row.next, sizeof row.next);
		memcpy(flow.r[p], row.r, sizeof row.r);
		before[0] = before[1];
		before[1] = row;
		behind = here;
		here = ahead;
	}
	memcpy(carry, before, sizeof before);
}

/* carry is the solution, in waves, at the two points after. */
static void substitute(int d, int p, double *kept, double *carry)
{
	factors *next = (factors *)kept;
	state known[2];

	memcpy(known, carry, sizeof known);
	for (int i = flow.n[d] - 1; i >= 0; i--) {
		double *r = flow.r[p + i * flow.stride[d]];

		for (int m = 0; m < 5; m++) {
			const double *a = next[i][kind_of[m]], x = r[m] - a[0] * known[0][m] - a[1] * known[1][m];

			known[1][m] = known[0][m];
			known[0][m] = x;
		}
		from_waves(known[0], d, r);
	}
	memcpy(carry, known, sizeof known);
}

static inline void rewrite(void (*change)(const state u, state r))
{
	for (int z = 0; z < flow.n[2]; z++)
		for (int y = 0; y < flow.n[1]; y++)
			for (int p = flow_at(0, y, z), end = p + flow.n[0]; p < end; p++)
				change(flow.u[p], flow.r[p]);
}

static void solve(void)
{
	static const struct flow_line_solver solver = {
		sizeof(factors) / sizeof(double), 2 * sizeof(struct row) / sizeof(double), 2 * 5, eliminate, substitute,
	};

	rewrite(to_acoustic);
	flow_solve_lines(&solver);
	rewrite(from_acoustic);
}

int main(int argc, char **argv)
{
	double seconds, n;

	flow_start(&argc, &argv, "SP", classes);
	seconds = flow_march(solve, 1);
	n = flow.class->n;
	return flow_finish("sp", flow_verify(), seconds, ((881.174 * n - 4683.91) * n + 11484.5) * n - 19272.4);
}
