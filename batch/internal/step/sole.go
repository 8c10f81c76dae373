package step

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/mpi"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/registry"
	"github.com/lampause/lampause/mpi/rankenv"
)

// IDVariable makes the stand-in the whole protected program, as under lam srun, and gives its step a number.
const IDVariable = "LAM_STEP_ID"

// RankFlag before the options of srun makes "lam step" one task of the step: the rank that a pod has started.
const RankFlag = "--lam-rank"

// soleStep takes the place of the registry when no other step can exist.
type soleStep struct{ job *Job }

// Reserve implements reserver.
func (s soleStep) Reserve(_ context.Context, request layout.Request, _ registry.Srun, _ func()) (*registry.Grant, error) {
	id, err := strconv.Atoi(s.job.soleID)
	g := &registry.Grant{ID: id, Layout: request.Place(nil)}
	if !s.job.inPod { // a step of Slurm confines this process to the share
		g.Layout[0].Node.CPUs = len(g.Layout[0].CPUs)
	}
	return g, err
}

// Close implements reserver.
func (soleStep) Close() error { return nil }

// isRolledBack reports whether this is lam srun on several nodes, where exit status 137 starts a recovery. Tasks
// that srun has killed itself must not cause one.
func (j *Job) isRolledBack() bool { return j.soleID != "" && j.inPod }

// dieIfKilled passes on a SIGKILL that came from outside, as for lack of memory: lam srun then keeps the checkpoints.
func (m *monitor) dieIfKilled() {
	if m.job.soleID != "" && (m.killed || m.abortCode == 128+int(syscall.SIGKILL)) {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // it cannot fail
	}
}

// addRankVariables gives tasks what pods give their ranks, and wrappers under lam srun may rely on.
func addRankVariables(l *node.Launch, size int) {
	l.Env["OMPI_COMM_WORLD_SIZE"] = strconv.Itoa(size)
	l.Env["OMPI_COMM_WORLD_LOCAL_SIZE"], l.Env["MPI_LOCALNRANKS"] = strconv.Itoa(len(l.Tasks)), strconv.Itoa(len(l.Tasks))
	for local, t := range l.Tasks {
		t.Env["OMPI_COMM_WORLD_RANK"] = strconv.Itoa(t.Rank)
		t.Env["OMPI_COMM_WORLD_LOCAL_RANK"], t.Env["MPI_LOCALRANKID"] = strconv.Itoa(local), strconv.Itoa(local)
	}
}

// becomeRank returns only if the task cannot be started.
func becomeRank(ctx context.Context, args []string) (int, error) {
	o, err := options.Parse(args, os.Getenv)
	if err != nil {
		return 0, err
	}
	job, err := ReadJob(os.Environ())
	if err != nil {
		return 0, err
	}
	request, err := job.Request(o)
	if err != nil {
		return 0, err
	}
	grant, err := soleStep{job}.Reserve(ctx, request, registry.Srun{}, nil)
	if err != nil {
		return 0, err
	}
	job.address = job.Nodes[0].Name
	plan := &Plan{Job: job, Options: o, ID: grant.ID, Layout: grant.Layout}
	launches, err := plan.Launches()
	if err != nil {
		return 0, err
	}
	for _, l := range launches {
		for i, t := range l.Tasks {
			if strconv.Itoa(t.Rank) == job.Env["PMI_RANK"] && l.Share.Node.Name == job.here {
				for _, name := range []string{"PMI_FD", "PMI_RANK", "PMI_SIZE"} { // in spite of --export
					t.Env[name] = job.Env[name]
				}
				rankenv.ForTask(l.Env, cmp.Or(job.link, rankenv.PodLink))
				preload, err := mpi.CheckFabric(ctx, [][]string{t.Argv}, plan.dir(), node.Environ(l.Env))
				if err != nil {
					return 0, err
				}
				preloadStubs(l, preload)
				return l.Become(ctx, i)
			}
		}
	}
	return 0, fmt.Errorf("the step has no task %q on %s", job.Env["PMI_RANK"], job.here)
}
