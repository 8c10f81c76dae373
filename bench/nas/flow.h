/* What the simulated applications LU, BT and SP share (RNR-94-007, chapter 3).
 *
 * All three drive five equations, modelled on those of Navier and Stokes,
 * towards their steady state on an n^3 grid over the unit cube:
 *
 *     du/dt = R(u) = forcing + sum over the directions of (W'' - F' - damping)
 *
 * F(u) is what the flow carries along, W(u) what diffuses, the primes are
 * central differences and the damping is a fourth difference of u. The forcing
 * is such that a known polynomial is the steady state, which also gives the
 * values on the boundary. An implicit step solves (1 - dt dR/du) x = R and adds
 * dt x to u; the applications differ only in what they put for that matrix.
 *
 * The inner points are cut along x and y into one box for each rank. */
#ifndef LAM_FLOW_H
#define LAM_FLOW_H

#include "nas.h"

/* Density, the three momenta and energy, per volume; or a change of them. */
typedef double state[5];
typedef double block[5][5];

enum { FLOW_TAG_HALO, FLOW_TAG_FORTH, FLOW_TAG_BACK };

/* A size of problem, and the published norms after its last step. */
struct flow_class {
	int n, steps;
	double dt;
	state residual, error;
};

/* This rank's box. Two layers of ghosts lie all round it; where the grid ends,
 * the nearer one is the boundary. */
struct flow {
	const struct flow_class *class;
	double h;                        /* distance between points */
	int n[3], first[3];              /* points of the box; where in the grid it begins */
	int before[3], after[3];         /* the neighbours, or MPI_PROC_NULL */
	int stride[3], points;           /* of the arrays, ghosts included */
	state *u, *r;                    /* r is R(u), and 0 on the boundary */
	double (*damping)[5];            /* by place on a grid line: weights of the points -2..2 from it */
};
extern struct flow flow;

/* Index of point (x, y, z) of the box, each -2..n+1. */
static inline int flow_at(int x, int y, int z)
{
	return (z + 2) * flow.stride[2] + (y + 2) * flow.stride[1] + x + 2;
}

/* Gives the place in the grid of index p; returns 0 for a ghost. */
int flow_locate(int p, int place[3]);

/* Starts MPI and sets up the problem of CLASS, one of classes[0..4]. */
void flow_start(int *argc, char ***argv, const char *name, const struct flow_class *classes);

/* Makes all steps and returns the seconds they took. solve turns flow.r into
 * x; gain dt x is added to u. */
double flow_march(void (*solve)(void), double gain);

/* Gaussian elimination along the box's part of a grid line, which starts at
 * index p and has direction d. What one box has to tell the next is in carry,
 * which both functions read and renew; it is zero where the grid ends. */
struct flow_line_solver {
	int kept;                        /* doubles per point, from eliminate for substitute */
	int forth, back;                 /* doubles of carry in eliminate, in substitute */
	void (*eliminate)(int d, int p, double *kept, double *carry);
	void (*substitute)(int d, int p, double *kept, double *carry);
};

/* Solves along all lines of x, then of y, then of z. A program has one solver. */
void flow_solve_lines(const struct flow_line_solver *solver);

/* Print results beside the published ones and return whether they agree: one
 * number; all norms of residual and error. */
int flow_check(const char *what, double got, double want);
int flow_verify(void);

/* Ends as nas_finish does. operations are those of one step as NPB counts
 * them, not as they are done here, so that rates can be compared. */
int flow_finish(const char *name, int ok, double seconds, double operations);

/* The gas. It is inline because nearly all time is spent in it, and much of it
 * falls away where the compiler knows the direction d. */

#define GAS_GAMMA 1.4
#define GAS_VISCOSITY 0.1
#define GAS_CONDUCTION (1.4 * GAS_GAMMA) /* of heat, relative to the viscosity */

/* A state per mass. */
struct gas { double volume, v[3], kinetic, energy; };

static inline struct gas gas_of(const state u)
{
	const double volume = 1 / u[0], x = u[1] * volume, y = u[2] * volume, z = u[3] * volume;

	return (struct gas){ volume, { x, y, z }, 0.5 * (x * x + y * y + z * z), u[4] * volume };
}

static inline double gas_pressure(const state u, const struct gas *g)
{
	return (GAS_GAMMA - 1) * (u[4] - u[0] * g->kinetic);
}

/* The diffusion that all five quantities have alike in direction d. */
static inline double gas_diffusion(int d) { return d == 2 ? 1 : 0.75; }

/* The relative viscosity of velocity i in direction d. */
static inline double gas_stress(int i, int d) { return i == d ? 4.0 / 3 : 1; }

/* F and W of direction d. */
static inline void gas_fluxes(const state u, int d, state f, state w)
{
	const struct gas g = gas_of(u);
	const double along = u[1 + d] * g.volume, pressure = gas_pressure(u, &g);
	double heat = GAS_CONDUCTION * g.energy;

	f[0] = u[1 + d];
	w[0] = gas_diffusion(d) * u[0];
	for (int i = 0; i < 3; i++) {
		f[1 + i] = u[1 + i] * along + (i == d ? pressure : 0);
		w[1 + i] = gas_diffusion(d) * u[1 + i] + GAS_VISCOSITY * gas_stress(i, d) * g.v[i];
		heat += 0.5 * (gas_stress(i, d) - GAS_CONDUCTION) * g.v[i] * g.v[i];
	}
	f[4] = (u[4] + pressure) * along;
	w[4] = gas_diffusion(d) * u[4] + GAS_VISCOSITY * heat;
}

/* b = scale dF/du. */
static inline void gas_set_df(block b, const struct gas *g, int d, double scale)
{
	const double along = scale * g->v[d], push = scale * (GAS_GAMMA - 1);
	const double enthalpy = GAS_GAMMA * g->energy - (GAS_GAMMA - 1) * g->kinetic;

	for (int i = 0; i < 5; i++)
		for (int j = 0; j < 5; j++)
			b[i][j] = 0;
	b[0][1 + d] = scale;
	for (int i = 0; i < 3; i++) {
		b[1 + i][0] = -along * g->v[i];
		b[1 + i][1 + i] = along;
		b[4][1 + i] = -(GAS_GAMMA - 1) * along * g->v[i];
	}
	for (int i = 0; i < 3; i++) {
		b[1 + i][1 + d] += scale * g->v[i];
		b[1 + d][1 + i] -= push * g->v[i];
	}
	b[1 + d][0] += push * g->kinetic;
	b[1 + d][4] = push;
	b[4][0] = along * ((GAS_GAMMA - 1) * g->kinetic - enthalpy);
	b[4][1 + d] += scale * enthalpy;
	b[4][4] = GAS_GAMMA * along;
}

/* b += scale dW/du, which has nothing above the diagonal. */
static inline void gas_add_dw(block b, const struct gas *g, int d, double scale)
{
	const double plain = scale * gas_diffusion(d), viscous = scale * GAS_VISCOSITY * g->volume;

	b[0][0] += plain;
	for (int i = 0; i < 3; i++) {
		const double stress = viscous * gas_stress(i, d);
		const double heat = (stress - viscous * GAS_CONDUCTION) * g->v[i];

		b[1 + i][0] -= stress * g->v[i];
		b[1 + i][1 + i] += plain + stress;
		b[4][0] -= heat * g->v[i];
		b[4][1 + i] += heat;
	}
	b[4][0] -= viscous * GAS_CONDUCTION * g->energy;
	b[4][4] += plain + viscous * GAS_CONDUCTION;
}

/* The weights of first and second differences in a step. */
struct flow_weights { double first, second; };

static inline struct flow_weights flow_weights(void)
{
	return (struct flow_weights){ flow.class->dt / (2 * flow.h), flow.class->dt / (flow.h * flow.h) };
}

/* The block of the step's matrix that ties a point to its neighbour g, which
 * lies on side -1 or 1 of it in direction d. The damping is left out. */
static inline void flow_tie(block b, const struct gas *g, int d, int side, struct flow_weights w)
{
	gas_set_df(b, g, d, side * w.first);
	gas_add_dw(b, g, d, -w.second);
}

/* The block on the diagonal, with the directions from..to in it. */
static inline void flow_diagonal(block b, const struct gas *g, int from, int to, struct flow_weights w)
{
	for (int i = 0; i < 5; i++)
		for (int j = 0; j < 5; j++)
			b[i][j] = i == j;
	for (int d = from; d <= to; d++)
		gas_add_dw(b, g, d, 2 * w.second);
}

/* y -= b x. */
static inline void block_subtract(state y, block b, const state x)
{
	for (int i = 0; i < 5; i++)
		y[i] -= b[i][0] * x[0] + b[i][1] * x[1] + b[i][2] * x[2] + b[i][3] * x[3] + b[i][4] * x[4];
}

#endif
