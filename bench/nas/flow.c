#include "flow.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define DAMPING 0.25
#define TOLERANCE 1e-8

/* The steady state: for each quantity a constant, then the factors of x, y, z,
 * of their squares, their cubes and their fourth powers. */
static const double polynomial[5][13] = {
	{ 2, 0, 0, 4, 5, 3, 0.5, 0.02, 0.01, 0.03, 0.5, 0.4, 0.3 },
	{ 1, 0, 0, 0, 1, 2, 3, 0.01, 0.03, 0.02, 0.4, 0.3, 0.5 },
	{ 2, 2, 0, 0, 0, 2, 3, 0.04, 0.03, 0.05, 0.3, 0.5, 0.4 },
	{ 2, 2, 0, 0, 0, 2, 3, 0.03, 0.05, 0.04, 0.2, 0.1, 0.3 },
	{ 5, 4, 3, 2, 0.1, 0.4, 0.3, 0.05, 0.04, 0.03, 0.1, 0.3, 0.2 },
};

struct flow flow;
static state *forcing;
static state *line_f, *line_w;           /* F and W along one line */
static MPI_Datatype slab[2];             /* two layers across x, across y */

static void steady_state(const int place[3], state u)
{
	for (int m = 0; m < 5; m++) {
		u[m] = polynomial[m][0];
		for (int d = 0; d < 3; d++) {
			const double *c = &polynomial[m][1 + d], x = place[d] * flow.h;

			u[m] += x * (c[0] + x * (c[3] + x * (c[6] + x * c[9])));
		}
	}
}

/* The state at the start: in each direction a straight line between the two
 * faces, and of the three the blend that the report prescribes. */
static void first_guess(const int place[3], state u)
{
	memset(u, 0, sizeof(state));
	for (int d = 0; d < 3; d++) {
		const double x = place[d] * flow.h;
		int face[3] = { place[0], place[1], place[2] };
		state low, high;

		face[d] = 0;
		steady_state(face, low);
		face[d] = flow.class->n - 1;
		steady_state(face, high);
		for (int m = 0; m < 5; m++)
			u[m] += (1 - u[m]) * ((1 - x) * low[m] + x * high[m]);
	}
}

int flow_locate(int p, int place[3])
{
	int own = 1;

	for (int d = 0; d < 3; d++) {
		const int i = p / flow.stride[d] % (flow.n[d] + 4) - 2;

		place[d] = flow.first[d] + i;
		own &= i >= 0 && i < flow.n[d];
	}
	return own;
}

/* The box's lines of direction d are numbered plane by plane, so that lines
 * which follow each other lie close in memory. */
static int lines_per_plane(int d) { return flow.n[d == 0 ? 1 : 0]; }
static int planes(int d) { return flow.n[d == 2 ? 1 : 2]; }
static int lines(int d) { return planes(d) * lines_per_plane(d); }

static int line_start(int d, int line)
{
	const int i = line % lines_per_plane(d), plane = line / lines_per_plane(d);

	return d == 0 ? flow_at(0, i, plane) : d == 1 ? flow_at(i, 0, plane) : flow_at(i, plane, 0);
}

static void lay_out(void)
{
	const int inner = flow.class->n - 2;
	int cuts[3] = { 1, 1, 1 }, ranks_apart = 1;

	for (int d = 1, p = nas_size; p > 1; p /= 2, d = 1 - d)
		cuts[d] *= 2;
	/* Both layers of ghosts have to come from the next box. */
	if (inner / cuts[1] < 2)
		nas_fail("%d ranks: too many for a grid of %d^3", nas_size, flow.class->n);
	flow.points = 1;
	for (int d = 0; d < 3; d++) {
		const int c = nas_rank / ranks_apart % cuts[d];

		flow.first[d] = 1 + inner * c / cuts[d];
		flow.n[d] = 1 + inner * (c + 1) / cuts[d] - flow.first[d];
		flow.before[d] = c > 0 ? nas_rank - ranks_apart : MPI_PROC_NULL;
		flow.after[d] = c < cuts[d] - 1 ? nas_rank + ranks_apart : MPI_PROC_NULL;
		flow.stride[d] = flow.points;
		flow.points *= flow.n[d] + 4;
		ranks_apart *= cuts[d];
	}
	for (int d = 0; d < 2; d++) {
		MPI_Datatype strip;

		MPI_Type_vector(d == 1 ? 2 : flow.n[1], 5 * (d == 0 ? 2 : flow.n[0]), 5 * flow.stride[1],
				MPI_DOUBLE, &strip);
		MPI_Type_create_hvector(flow.n[2], 1, flow.stride[2] * (MPI_Aint)sizeof(state), strip, &slab[d]);
		MPI_Type_commit(&slab[d]);
		MPI_Type_free(&strip);
	}
}

/* Fills the ghosts of u from the neighbours. No difference reaches across a
 * corner, so those are left alone. */
static void halo(void)
{
	state *u = &flow.u[flow_at(0, 0, 0)];

	for (int d = 0; d < 2; d++) {
		const int s = flow.stride[d], n = flow.n[d];

		MPI_Sendrecv(u + (n - 2) * s, 1, slab[d], flow.after[d], FLOW_TAG_HALO, u - 2 * s, 1, slab[d],
			     flow.before[d], FLOW_TAG_HALO, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
		MPI_Sendrecv(u, 1, slab[d], flow.before[d], FLOW_TAG_HALO, u + n * s, 1, slab[d],
			     flow.after[d], FLOW_TAG_HALO, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
	}
}

/* The fourth difference takes in inner points only; next to the boundary its
 * middle weight is 5 instead of 6. */
static void make_damping(void)
{
	static const double fourth[5] = { 1, -4, 6, -4, 1 };
	const int last = flow.class->n - 2;

	flow.damping = nas_alloc((size_t)flow.class->n, sizeof *flow.damping);
	for (int i = 1; i <= last; i++)
		for (int k = -2; k <= 2; k++)
			if (i + k >= 1 && i + k <= last)
				flow.damping[i][k + 2] = DAMPING * fourth[k + 2];
	flow.damping[1][2] = flow.damping[last][2] = DAMPING * 5;
}

/* Adds the share of direction d in R to the line that starts at p. */
static void add_differences(int d, int p)
{
	const int s = flow.stride[d], n = flow.n[d];
	const double first = 1 / (2 * flow.h), second = 1 / (flow.h * flow.h);
	state *restrict f = line_f + 1, *restrict w = line_w + 1;
	state *restrict u = &flow.u[p], *restrict r = &flow.r[p];

	for (int i = -1; i <= n; i++)
		gas_fluxes(u[i * s], d, f[i], w[i]);
	for (int i = 0; i < n; i++, u += s, r += s) {
		const double *k = flow.damping[flow.first[d] + i];
		state sum;

		for (int m = 0; m < 5; m++)
			sum[m] = second * (w[i - 1][m] - 2 * w[i][m] + w[i + 1][m])
				- first * (f[i + 1][m] - f[i - 1][m])
				- (k[0] * u[-2 * s][m] + k[1] * u[-s][m] + k[2] * u[0][m]
				   + k[3] * u[s][m] + k[4] * u[2 * s][m]);
		for (int m = 0; m < 5; m++)
			r[0][m] += sum[m];
	}
}

/* r = R(u). */
static void residual(void)
{
	halo();
	memcpy(flow.r, forcing, (size_t)flow.points * sizeof(state));
	for (int d = 0; d < 3; d++)
		for (int line = 0; line < lines(d); line++)
			add_differences(d, line_start(d, line));
}

/* One way through the lines of a plane, between the ranks before and after. */
static void pass(const struct flow_line_solver *solver, int d, int plane, int forth, double *kept, double *carry)
{
	const int count = lines_per_plane(d), width = forth ? solver->forth : solver->back;
	const int from = forth ? flow.before[d] : flow.after[d], to = forth ? flow.after[d] : flow.before[d];
	const int tag = forth ? FLOW_TAG_FORTH : FLOW_TAG_BACK;

	memset(carry, 0, (size_t)(count * width) * sizeof *carry);
	MPI_Recv(carry, count * width, MPI_DOUBLE, from, tag, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
	for (int i = 0; i < count; i++)
		(forth ? solver->eliminate : solver->substitute)(d, line_start(d, plane * count + i),
			kept + i * flow.n[d] * solver->kept, carry + i * width);
	MPI_Send(carry, count * width, MPI_DOUBLE, to, tag, MPI_COMM_WORLD);
}

/* Lines that cross boxes are a pipeline: all planes go forth, then all back,
 * and each has to keep its factors meanwhile. Lines that do not are finished
 * plane by plane, in the same memory, while that is in the cache. */
void flow_solve_lines(const struct flow_line_solver *solver)
{
	static double *kept, *carry;

	if (kept == NULL) {
		const size_t n = (size_t)flow.class->n;

		kept = nas_alloc(nas_size > 1 ? (size_t)flow.points : n * n, (size_t)solver->kept * sizeof *kept);
		carry = nas_alloc(n, (size_t)(solver->forth + solver->back) * sizeof *carry);
	}
	for (int d = 0; d < 3; d++) {
		const int together = flow.n[d] < flow.class->n - 2 ? planes(d) : 1;
		const size_t size = (size_t)(lines_per_plane(d) * flow.n[d] * solver->kept);

		for (int plane = 0; plane < planes(d); plane += together)
			for (int forth = 1; forth >= 0; forth--)
				for (int i = 0; i < together; i++)
					pass(solver, d, plane + i, forth, kept + (size_t)i * size, carry);
	}
}

/* The root mean square of each quantity over the inner points of the grid. */
static void norms(state *field, state rms)
{
	const double inner = flow.class->n - 2;
	state mine = { 0 };

	for (int line = 0; line < lines(0); line++)
		for (int p = line_start(0, line), end = p + flow.n[0]; p < end; p++)
			for (int m = 0; m < 5; m++)
				mine[m] += field[p][m] * field[p][m];
	MPI_Allreduce(mine, rms, 5, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
	for (int m = 0; m < 5; m++)
		rms[m] = sqrt(rms[m] / (inner * inner * inner));
}

void flow_start(int *argc, char ***argv, const char *name, const struct flow_class *classes)
{
	int place[3];

	nas_start(argc, argv, name);
	nas_need_power_of_two();
	flow.class = &classes[nas_class()];
	flow.h = 1.0 / (flow.class->n - 1);
	nas_say("grid %d^3, steps %d, dt %g", flow.class->n, flow.class->steps, flow.class->dt);
	lay_out();
	make_damping();
	flow.u = nas_alloc((size_t)flow.points, sizeof(state));
	flow.r = nas_alloc((size_t)flow.points, sizeof(state));
	forcing = nas_alloc((size_t)flow.points, sizeof(state));
	line_f = nas_alloc((size_t)flow.class->n, sizeof(state));
	line_w = nas_alloc((size_t)flow.class->n, sizeof(state));
	for (int p = 0; p < flow.points; p++) {
		flow_locate(p, place);
		steady_state(place, flow.u[p]);
	}
	/* The forcing is what cancels all other terms in the steady state. */
	residual();
	for (int p = 0; p < flow.points; p++) {
		if (!flow_locate(p, place))
			continue;
		for (int m = 0; m < 5; m++)
			forcing[p][m] = -flow.r[p][m];
		first_guess(place, flow.u[p]);
	}
	residual();
}

double flow_march(void (*solve)(void), double gain)
{
	const double factor = gain * flow.class->dt;
	double start;
	state rms;

	MPI_Barrier(MPI_COMM_WORLD);
	start = MPI_Wtime();
	for (int step = 1; step <= flow.class->steps; step++) {
		solve();
		for (int line = 0; line < lines(0); line++)
			for (int p = line_start(0, line), end = p + flow.n[0]; p < end; p++)
				for (int m = 0; m < 5; m++)
					flow.u[p][m] += factor * flow.r[p][m];
		residual();
		if (step == 1 || step % 10 == 0) {
			norms(flow.r, rms);
			nas_say("step %d residual %.12e", step, rms[0] + rms[1] + rms[2] + rms[3] + rms[4]);
		}
	}
	return MPI_Wtime() - start;
}

int flow_check(const char *what, double got, double want)
{
	const int ok = nas_error(got, want) <= TOLERANCE;

	nas_say("%s %.12e, published %.12e%s", what, got, want, ok ? "" : ": WRONG");
	return ok;
}

static int check_norms(const char *name, state *field, const state want)
{
	char what[32];
	state rms;
	int ok = 1;

	norms(field, rms);
	for (int m = 0; m < 5; m++) {
		snprintf(what, sizeof what, "%s %d", name, m + 1);
		ok &= flow_check(what, rms[m], want[m]);
	}
	return ok;
}

int flow_verify(void)
{
	state *error = nas_alloc((size_t)flow.points, sizeof *error);
	int place[3], ok = check_norms("residual", flow.r, flow.class->residual);

	for (int p = 0; p < flow.points; p++) {
		flow_locate(p, place);
		steady_state(place, error[p]);
		for (int m = 0; m < 5; m++)
			error[p][m] -= flow.u[p][m];
	}
	ok &= check_norms("error", error, flow.class->error);
	free(error);
	return ok;
}

int flow_finish(const char *name, int ok, double seconds, double operations)
{
	/* MPICH complains of types that are left. */
	for (int d = 0; d < 2; d++)
		MPI_Type_free(&slab[d]);
	return nas_finish(name, ok, seconds, flow.class->steps * operations / 1e6);
}
