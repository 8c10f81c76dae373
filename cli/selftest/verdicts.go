package selftest

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
)

const (
	cureUnknown = "lam doctor -o json shows the commands and what they said; if that names no cure, attach it to a bug report"
	cureSlow    = "on a busy machine allow more time: lam doctor --wait 5m; " + cureUnknown
)

// findings are all that the verdicts follow from.
type findings struct {
	checks                     []doctor.Result
	program, dir               string
	rollback, restart, cluster outcome
}

// untried returns the verdicts when err keeps all trials from starting.
func (f findings) untried(err error) []doctor.Result {
	f.rollback.err, f.restart.err, f.cluster.err = err, err, err
	return f.verdicts()
}

func (f findings) verdicts() []doctor.Result {
	return []doctor.Result{f.oneNode(), f.severalNodes(), f.files(), f.incremental()}
}

func passed(name, detail string) doctor.Result {
	return doctor.Result{Check: name, Verdict: true, Status: doctor.OK, Detail: detail}
}

func (f findings) failed(name string, status doctor.Status, err error, output string) doctor.Result {
	cure := cureUnknown
	if errors.Is(err, context.DeadlineExceeded) {
		cure = cureSlow
	}
	return doctor.Result{
		Check: name, Verdict: true, Status: status, Detail: err.Error(), Output: output,
		Cure: cmp.Or(doctor.Cure(f.checks, name), cure),
	}
}

func notTried(name string) doctor.Result {
	return doctor.Result{Check: name, Verdict: true, Status: doctor.Warn, Detail: "not tried", Cure: "get one node to work first"}
}

func (f findings) oneNode() doctor.Result {
	for _, o := range []outcome{f.rollback, f.restart} {
		if o.err != nil {
			return f.failed(doctor.OneNode, doctor.Missing, o.err, o.output)
		}
	}
	return passed(doctor.OneNode, f.program+": checkpoint, rollback and restart")
}

var errNoLocalCluster = errors.New("possible on real hosts; not tried, as a cluster inside this machine needs network namespaces")

func (f findings) severalNodes() doctor.Result {
	if errors.Is(f.cluster.err, errNoLocalCluster) {
		if f.oneNode().Status != doctor.OK {
			return notTried(doctor.SeveralNodes)
		}
		return doctor.Result{
			Check: doctor.SeveralNodes, Verdict: true, Status: doctor.Warn, Detail: f.cluster.err.Error(),
			Cure: "try a short job on two nodes with lam sbatch, and scontrol requeue it",
		}
	}
	if f.cluster.err != nil {
		return f.failed(doctor.SeveralNodes, doctor.Missing, f.cluster.err, f.cluster.output)
	}
	r := passed(doctor.SeveralNodes, f.program+": survived the loss of a node, in a cluster inside this machine")
	return r
}

func (f findings) files() doctor.Result {
	for _, o := range []outcome{f.rollback, f.restart, f.cluster} {
		if o.files != nil {
			return f.failed(doctor.Files, doctor.Missing, fmt.Errorf("not rolled back in %s: %w", f.dir, o.files), o.output)
		}
	}
	if f.rollback.err != nil && f.cluster.err != nil {
		return notTried(doctor.Files)
	}
	return passed(doctor.Files, "appended and overwritten files rolled back in "+f.dir)
}

func (f findings) incremental() doctor.Result {
	o := f.restart
	if o.size == 0 {
		return notTried(doctor.Incremental)
	}
	detail := fmt.Sprintf("a later checkpoint wrote %s of %s", job.SizeText(o.written), job.SizeText(o.size))
	if o.written > o.size*3/4 { // the MPI's shared memory may be written each time
		return f.failed(doctor.Incremental, doctor.Warn, errors.New(detail), o.output)
	}
	return passed(doctor.Incremental, detail)
}
