package bench

// LAMMPSPart: whole jobs of a real program under lam sbatch and sbatch.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// loopSeconds reads the time of its steps from the output of LAMMPS.
func loopSeconds(output string) (seconds float64, err error) {
	_, rest, _ := strings.Cut(output, "Loop time of ")
	if _, err := fmt.Sscan(rest, &seconds); err != nil || seconds <= 0 {
		return 0, errors.New("LAMMPS has not printed its loop time")
	}
	return seconds, nil
}

const lammpsTitle = "LAMMPS under lam sbatch"

// lammpsPart measures LAMMPSPart.
type lammpsPart struct{ s *speed }

// melt is a job of melt.lammps.
type melt struct {
	lam, where string
	options    []string // of sbatch
	start      string   // the script up to the arguments of LAMMPS
	cells      int      // along an edge of the crystal; a cell has four atoms
	trialSteps int      // of the run that finds the pace
}

func (m melt) script(steps int) string {
	return fmt.Sprintf("%s -in ../../melt.lammps -var cells %d -var steps %d", m.start, m.cells, steps)
}

// run measures a large crystal on two nodes. Without such nodes, it measures a small one on a node of any Slurm.
func (p lammpsPart) run(ctx context.Context, _ int) error {
	s := p.s
	lmp, err := exec.LookPath("lmp")
	mpirun, noMPI := OpenMPI("").launcher(ctx)
	if err := cmp.Or(err, noMPI); err != nil {
		s.add(lammpsTitle, "", Sample{}, "skipped: "+oneLine(err))
		return nil
	}
	limit := 2*s.LAMMPSTime + 10*time.Minute
	if s.WithNodes != nil && os.Geteuid() == 0 {
		return s.onNodes(lammpsTitle, func(at site) error {
			return p.compare(ctx, at.slurm, melt{
				lam: at.lam, where: "two nodes", options: append(allocation(2, limit), "--mem=4G"), cells: 100, trialSteps: 20,
				start: fmt.Sprintf("'%s' -n 2 %s '%s'", mpirun, onOwnCore, lmp),
			})
		})
	}
	return s.onSlurm(lammpsTitle, func(at slurm) error {
		if err := unpack(at.dir); err != nil {
			return err
		}
		return p.compare(ctx, at, melt{
			lam: s.Lam, where: "one node", cells: 20, trialSteps: 1000, start: fmt.Sprintf("'%s' -n %d '%s'", mpirun, s.Ranks, lmp),
			options: []string{"--nodes=1", "--ntasks=" + strconv.Itoa(s.Ranks), "--time=" + strconv.Itoa(int(limit.Minutes()))},
		})
	})
}

// countSteps returns the number of steps that take LAMMPSTime.
func (p lammpsPart) countSteps(ctx context.Context, at slurm, m melt) (steps int, _ error) {
	err := p.s.take(ctx, at.submitted(append([]string{"sbatch"}, m.options...), m.script(m.trialSteps), func(ctx context.Context, j batchJob) error {
		if _, err := j.finish(ctx); err != nil {
			return err
		}
		took, err := loopSeconds(string(j.output()))
		if err == nil {
			steps = 1 + int(float64(m.trialSteps)*p.s.LAMMPSTime.Seconds()/took)
		}
		return err
	}))
	return steps, err
}

// compare times the job under lam sbatch and sbatch, whose results must be equal.
func (p lammpsPart) compare(ctx context.Context, at slurm, m melt) error {
	s := p.s
	steps, err := p.countSteps(ctx, at, m)
	if err != nil {
		return err
	}
	var first []byte
	timed := func(seconds *Sample, sbatch ...string) turn {
		return at.submitted(slices.Concat(sbatch, m.options), m.script(steps), func(ctx context.Context, j batchJob) error {
			took, err := j.finish(ctx)
			if err != nil {
				return err
			}
			seconds.Add(took)
			atoms, err := os.ReadFile(j.path("work/final.dump"))
			if first == nil {
				first = atoms
			}
			if err == nil && !bytes.Equal(atoms, first) {
				err = errors.New("final.dump differs from that of the first run")
			}
			return err
		})
	}
	protected, settings := []string{m.lam, "sbatch"}, "default settings"
	if s.LAMMPSInterval > 0 {
		settings = "--lam-interval=" + s.LAMMPSInterval.String()
		protected = append(protected, settings)
	}
	var ours, plain Sample
	if err := s.inTurns(ctx, timed(&ours, protected...), timed(&plain, "sbatch")); err != nil {
		return err
	}
	s.add(lammpsTitle, "s", ours, fmt.Sprintf("%d atoms on %s, %d steps, %s", 4*m.cells*m.cells*m.cells, m.where, steps, settings))
	s.rival("sbatch", ours, plain, lammpsBar, "")
	return nil
}
