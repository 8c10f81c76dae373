package slurmjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/mpirun"
)

// Heir implements nodes.Extras. The job's other steps outlive the node of the batch script, and nothing else would
// end the job.
func (s allocated) Heir(ctx context.Context, step string) hosts.Heir {
	a := s.n.a
	said := filepath.Join(s.Home(), "slurm-"+s.ID()+".out")
	if all := slurm.ScriptOutputs(a.Env.Get); len(all) > 0 && regular(all[0].Path) {
		said = all[0].Path
	}
	node := a.Env.Get("SLURMD_NODENAME")
	lam, err := os.Executable()
	if err != nil {
		lam = "lam"
	}
	o, err := s.Outlook(ctx)
	if err != nil {
		o.Grace = cmp.Or(o.Grace, graceUsual)
	}
	command := []string{lam, "heir", node, said, step}
	return hosts.Heir{Of: job.NodeID(node), Grace: o.Grace, Command: command, Silent: append(slices.Clone(command), "--silent")}
}

// graceUsual is the time from the first signal to the end where Slurm does not say it: its default.
const graceUsual = 30 * time.Second

func regular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// Heir requeues a job whose batch host has died, from one of its other nodes.
type Heir struct {
	*Allocation
	Client *control.Client // must not accept stale answers: one could suggest that the program had not begun
	Script job.NodeID      // where the batch script ran
	Dir    string          // where the program is stored
}

// Requeue stores the program and requeues the job at once: the rest of the script cannot run without its node, and
// Slurm takes a job's exit status only from there. With leaving, Slurm has already announced the end of the run.
//
// Expected errors: the cluster does not answer; the node of the script is back.
func (h *Heir) Requeue(ctx context.Context, leaving bool) error {
	ctx = context.WithoutCancel(ctx)
	signal.Ignore(unix.SIGTERM) // it would only ask for the same
	if !leaving {
		if err := h.alone(ctx); err != nil {
			return err
		}
		h.Note("%s, the job's batch host, has died: requeueing the job", h.Script)
	}
	if jobs, err := h.Client.Jobs(ctx); err == nil && len(jobs) > 0 && h.alone(ctx) == nil {
		h.store(ctx, jobs[0].Job)
	}
	_ = h.Client.Release(ctx) // else the next run has to wait longer
	if _, err := h.Client.Halt(ctx, control.Halt{}); err != nil {
		h.Note("%v", err) // Slurm ends the nodes
	}
	return h.requeue(ctx)
}

// recoveryMax bounds the wait for a recovery that only serves to store a newer checkpoint.
const recoveryMax = 10 * time.Minute

// store stops the program, and stores its newest checkpoint or its end.
func (h *Heir) store(ctx context.Context, id job.ID) {
	waiting, cancel := wait.WithTimeout(ctx, recoveryMax)
	defer cancel()
	is, err := h.Client.Job(waiting, id)
	for err == nil && is.State == job.Recovering && wait.Sleep(waiting, 100*time.Millisecond) {
		is, err = h.Client.Job(waiting, id)
	}
	if err == nil && !is.State.Final() {
		err = carry.Adopt(ctx, h.Dir, func(ctx context.Context, images *image.JobDir, printed string) (carry.Saved, error) {
			return nodes.StoredSince(ctx, h.Client.VacateTo, id, images, printed)
		})
		if err == nil {
			return
		}
		h.Note("no last checkpoint: %v", err)
	}
	_ = h.Client.Do(ctx, id, control.Suspend) // so that it does not end unnoticed; fails if it has ended
	if is, err = h.Client.Job(ctx, id); err != nil || !is.State.Final() {
		return
	}
	if is.Own && is.ExitCode != nil {
		h.endAlone(ctx, *is.ExitCode)
	} else {
		h.adopt(ctx)
	}
}

// tellMax bounds the wait for a cluster that may have no majority.
const tellMax = 5 * time.Second

// CheckSilent tells the cluster if Slurm has lost the batch host. If the cluster has too few nodes left to agree on
// that, or Slurm is ending the job for it (leaving), it requeues the job.
//
// Expected errors: the batch host is not known to be lost; the cluster has been told, and an heir will follow.
func (h *Heir) CheckSilent(ctx context.Context, leaving bool) error {
	signal.Ignore(unix.SIGTERM) // the job may be ending
	turn, err := statefile.Lock(filepath.Join(h.Dir, "requeue"))
	if errors.Is(err, statefile.ErrLocked) {
		return errors.New("another node is asking")
	} else if err == nil {
		defer func() { _ = turn.Close() }() // nothing is in it
	}
	if !h.system().HasLost(ctx, string(h.Script)) {
		return errors.New("the batch host is still in the job")
	}
	if !leaving && h.tellLoss(ctx) {
		return errors.New("the batch host is lost, and another node takes over")
	}
	h.Note("Slurm has lost %s, the job's batch host: requeueing the job", h.Script)
	ctx = context.WithoutCancel(ctx)
	if err = h.requeue(ctx); err == nil && leaving { // its slurmd lives, and would refuse the next run as a duplicate
		_ = h.system().Avoid(ctx, string(h.Script)) // the job may have asked for that node
	}
	return err
}

// tellLoss reports whether the cluster has a job, and has heard that the batch host is lost.
func (h *Heir) tellLoss(ctx context.Context) bool {
	ctx, cancel := wait.WithTimeout(ctx, tellMax)
	defer cancel()
	jobs, err := h.Client.Jobs(ctx)
	return err == nil && len(jobs) > 0 && h.Client.DeclareLost(ctx, h.Script) == nil
}

// requeue has the job run again, even if nothing is stored yet. If that fails, it cancels the job, which
// would otherwise idle until its time limit.
func (h *Heir) requeue(ctx context.Context) error {
	again, err := ledger.Rescue(ctx, h.system(), filepath.Dir(filepath.Dir(h.Dir)), true)
	if err == nil && !again {
		err = h.system().Requeue(ctx, false)
	}
	if err == nil {
		return nil
	}
	h.Note("the job is not requeued: %v", err)
	return h.system().Cancel(ctx)
}

// errBack says that the node of the script, presumed lost, may be alive.
var errBack = errors.New("is back with the batch script, which goes on itself")

// alone makes sure that the node of the script is still dead.
//
// Expected errors: errBack; those of a cluster that does not answer.
func (h *Heir) alone(ctx context.Context) error {
	all, err := h.Client.Nodes(ctx)
	if err == nil && !slices.ContainsFunc(all, func(n control.Node) bool { return n.Node == h.Script && n.State == "dead" }) {
		err = fmt.Errorf("%s %w", h.Script, errBack)
	}
	return err
}

// adopt stores the newest checkpoint of the program, which has ended for want of nodes.
func (h *Heir) adopt(ctx context.Context) {
	err := h.alone(ctx)
	if err == nil {
		err = carry.Adopt(ctx, h.Dir, func(ctx context.Context, images *image.JobDir, printed string) (carry.Saved, error) {
			jobs, err := h.Client.Jobs(ctx)
			if err != nil || len(jobs) == 0 {
				return carry.Saved{}, err
			}
			return nodes.StoreRemains(ctx, h.Client, jobs[0].Job, images, printed)
		})
	}
	if err != nil && !errors.Is(err, errBack) {
		h.Note("no newer checkpoint could be fetched from the nodes: %v", err)
	}
}

// endAlone records the end of the program, so that the next run goes on behind it.
func (h *Heir) endAlone(ctx context.Context, code int) {
	p, release, err := h.Process("lam")
	if err != nil {
		h.Note("%v", err)
		return
	}
	defer release()
	var jobs []control.Job
	if err = h.alone(ctx); err == nil {
		jobs, err = h.Client.Jobs(ctx)
	}
	if err == nil && len(jobs) > 0 {
		err = ledger.EndAlone(h.Dir, unix.WaitStatus(code<<8), func(printed string, out, errs *os.File) error { //nolint:gosec // an exit code
			since, err := control.ParseCursor(printed)
			if err != nil {
				return err
			}
			p.Stdout, p.Stderr = out, errs
			return mpirun.Rest(ctx, p, jobs[0].Job, since)
		})
	}
	if err != nil && !errors.Is(err, errBack) {
		h.Note("the program has ended, but the next run repeats it: %v", err)
	}
}
