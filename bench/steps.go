package bench

// The part "steps": a user's lam sbatch on two nodes, without an option, against sbatch.

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/kernel"
)

// Pieces of a script. $mpirun and $trips are set before them. A line "= NAME VALUE" is a result.
const (
	firstStep = overTCP + `set -e
step() { timeout --foreground 60 $mpirun -n 2 ` + onOwnCore + ` "$@" >out; }
timed() { step $trips 1 median; awk -v step=$1 '/bytes:/ { print "=", step "." $1, $3 }' out; }
timed first
`
	laterSteps = `for i in 2 3 4 5 6 7; do step $trips 0.01; done
timed eighth
`
	lammpsSteps = `began=$(date +%s%N)
for i in 1 2 3; do step lmp -in ../../melt.lammps -var cells 6 -var steps 5000; cat out >>all; done
awk -v ns=$(($(date +%s%N) - began)) '/^Loop time/ { s += $4 } END { print "= loop", s / 3; print "= lammps", ns / 3e9 }' all
`
)

func (p networkPart) steps(ctx context.Context, _ int) error {
	return p.s.onNodes("steps of lam sbatch on two nodes", func(at site) error {
		return errors.Join(p.compareSteps(ctx, at, MPICH(), false), p.compareSteps(ctx, at, OpenMPI(""), true))
	})
}

// compareSteps adds the rows of an MPI library. hasLAMMPS says that lmp, if it is installed, uses that library.
func (p networkPart) compareSteps(ctx context.Context, at site, mpi Library, hasLAMMPS bool) error {
	mpirun, err := mpi.launcher(ctx)
	if err := errors.Join(err, mpi.Build(ctx, at.dir, Trips)); err != nil {
		return err
	}
	first := fmt.Sprintf("mpirun=%s trips=%s\n%s", mpirun, at.path(Trips), firstStep)
	all := first + laterSteps
	if _, err := exec.LookPath("lmp"); err == nil && hasLAMMPS {
		all += lammpsSteps
	}
	ours, plain, unlocked, lam := findings{}, findings{}, findings{}, at.lam
	if err := p.s.inTurns(ctx, at.runSteps(all, ours, lam, "sbatch"), at.runSteps(all, plain, "sbatch"),
		at.runSteps(first, unlocked, "env", kernel.WithoutEnv+"=so-buf-lock", lam, "sbatch")); err != nil {
		return err
	}
	for _, r := range []struct {
		title, unit, key string
		of               findings
	}{
		{"8 B in the first step", "us", "first.8", ours},
		{"8 B in the eighth step", "us", "eighth.8", ours},
		{"1 MB in the first step", "us", "first.1048576", ours},
		{"1 MB in the eighth step", "us", "eighth.1048576", ours},
		{"1 MB without so-buf-lock", "us", "first.1048576", unlocked},
		{"a short step of LAMMPS", "s", "lammps", ours},
		{"the loop time of that step", "s", "loop", ours},
	} {
		if plain[r.key].N > 0 {
			p.s.add(mpi.Name+", "+r.title, r.unit, r.of[r.key], "")
			p.s.rivalIn(r.unit, "sbatch", r.of[r.key], plain[r.key], stepsBar, "")
		}
	}
	return nil
}

// runSteps makes a turn of a job on two nodes, whose results are added to f.
func (at slurm) runSteps(script string, f findings, sbatch ...string) turn {
	return at.submitted(slices.Concat(sbatch, allocation(2, 20*time.Minute)), script+"echo end", func(ctx context.Context, j batchJob) error {
		// squeue would take a core from the ranks, so it is asked only when the job is over or late.
		for end := time.Now().Add(time.Minute); !hasWord(string(j.output()), "end") && time.Now().Before(end); {
			if err := pause(ctx, time.Second/2); err != nil {
				return err
			}
		}
		if state, err := j.await(ctx, time.Second, nil); state != "COMPLETED" {
			return errors.Join(err, fmt.Errorf("it is %s", state))
		}
		for line := range strings.Lines(string(j.output())) {
			var key string
			var value float64
			if _, err := fmt.Sscanf(line, "= %s %g", &key, &value); err == nil {
				f.add(key, value)
			}
		}
		return nil
	})
}
