package slurm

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
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/mpirun"
)

// Heir implements nodes.Extras. The job's other steps outlive the node of the batch script, and nothing else would
// end the job.
func (s allocated) Heir(ctx context.Context, step string, stdout *os.File) hosts.Heir {
	a, slurm := s.n.a, s.Slurm
	said := filepath.Join(slurm.Home(), "slurm-"+slurm.ID()+".out")
	if all := system.ScriptOutputs(a.Env.Get); len(all) > 0 && regular(all[0].Path) {
		said = all[0].Path
	}
	out := nodes.PathOf(stdout)
	if !regular(out) {
		out = said
	}
	node := a.Env.Get("SLURMD_NODENAME")
	lam, err := os.Executable()
	if err != nil {
		lam = "lam"
	}
	o, err := slurm.Outlook(ctx)
	if err != nil {
		o.Grace = cmp.Or(o.Grace, graceUsual)
	}
	command := []string{lam, "heir", node, out + ".lam", said, step}
	h := hosts.Heir{Of: job.NodeID(node), Grace: o.Grace, Command: command, Silent: append(slices.Clone(command), "--silent")}
	if s.n.Script {
		h.Command = append(h.Command, "--requeue")
	}
	return h
}

// graceUsual is the time from the first signal to the end where Slurm does not say it: its default.
const graceUsual = 30 * time.Second

func regular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// Heir takes over the program of a lam srun whose node has died.
type Heir struct {
	*Allocation
	Client *control.Client // must not accept stale answers: one could suggest that the program had not begun
	Script job.NodeID      // where the batch script ran
	Output string          // the file for the program's output
	Dir    string          // where the program is stored
}

// Run follows the program to its end, and then ends or requeues the job. With leaving, Slurm has
// already announced the end of the run.
//
// Expected errors: the cluster does not answer; the node of the script is back.
func (h *Heir) Run(ctx context.Context, leaving bool) error {
	ctx = context.WithoutCancel(ctx)
	signalled, stop := signal.NotifyContext(ctx, unix.SIGTERM)
	defer stop()
	told := make(chan struct{}, 1)
	if leaving {
		told <- struct{}{}
		stop()
	}
	release := ledger.Attended(h.Dir)
	defer release()
	code, err := h.follow(ctx, told)
	leaving = leaving || signalled.Err() != nil
	if err != nil && !leaving {
		return err // it is unknown whether the program has ended
	}
	goesOn := err != nil || code == job.ExitCheckpoint || leaving && code != 0
	left := leaving // another process ends the job
	switch {
	case !goesOn:
		h.endAlone(ctx, code)
		if !leaving {
			goesOn, left = h.besides(ctx)
		}
	case !leaving:
		h.adopt(ctx)
	}
	release()
	if !leaving {
		if err := h.alone(ctx); err != nil {
			h.Note("%v", err)
			return err
		}
	}
	h.giveBack(ctx, goesOn, left)
	return nil
}

// Create opens path for writing, else a file of that name in the submit directory, else /dev/null: the
// directory may have existed only on the lost node, and the program goes on regardless.
func (h *Heir) Create(path string, how int) (f *os.File, err error) {
	for _, p := range []string{path, filepath.Join(h.Env.Get("SLURM_SUBMIT_DIR"), filepath.Base(path)), os.DevNull} {
		if f, err = os.OpenFile(p, os.O_CREATE|os.O_WRONLY|how, 0o644); err == nil {
			break
		}
	}
	return f, err
}

// follow writes the whole output of the program to a file, and returns its exit code;
// job.ExitCheckpoint if it did not end by itself. Meanwhile its checkpoints are stored.
//
// Expected errors: those of a cluster that does not answer; the program may go on.
func (h *Heir) follow(ctx context.Context, told <-chan struct{}) (code int, err error) {
	jobs, err := h.Client.Jobs(ctx)
	if err != nil {
		return 0, err
	}
	if len(jobs) == 0 {
		h.Note("%s has died with the batch script, before the program began", h.Script)
		return job.ExitCheckpoint, nil // earlier runs may have stored it
	}
	out, err := h.Create(h.Output, os.O_TRUNC)
	if err != nil {
		return 0, err
	}
	defer func() { _ = out.Close() }()
	p, release, err := h.Process("lam")
	if err != nil {
		return 0, err
	}
	defer release()
	if len(told) == 0 {
		h.Note("%s has died with the batch script; the program goes on, and writes to %s", h.Script, out.Name())
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running, end := context.WithCancel(ctx)
	defer end()
	stored := make(chan struct{})
	p.Stdout, p.Signals = out, h.attend(running, jobs[0].Job, oneEnd(ctx, p.Signals, told), stored)
	code = mpirun.Attach(ctx, p, jobs[0].Job, mpirun.AttachOptions{FromStart: true})
	end()
	<-stored
	is, err := h.Client.Job(ctx, jobs[0].Job)
	if err != nil || !is.State.Final() {
		return 0, cmp.Or(err, errors.New("the program goes on"))
	}
	if code != 0 && !is.Own {
		code = job.ExitCheckpoint
	}
	h.Note("the program has ended with %d, and the script before it; all of its output is in %s (lam sbatch would run the rest of the script)", code, out.Name())
	return code, nil
}

// checkpoint stores one for the step, and returns what it has cost.
func (h *Heir) checkpoint(ctx context.Context, id job.ID, last bool) (carry.NodesCost, error) {
	if err := h.alone(ctx); err != nil {
		return carry.NodesCost{}, err
	}
	store := h.Client.CheckpointTo
	if last {
		store = h.Client.VacateTo
	}
	var s carry.Saved
	took := wait.Stopwatch()
	err := carry.Adopt(ctx, h.Dir, func(ctx context.Context, images *image.JobDir, printed string) (_ carry.Saved, err error) {
		s, err = nodes.StoredSince(ctx, store, id, images, printed)
		return s, err
	})
	if err != nil || last {
		return carry.NodesCost{}, err
	}
	return nodes.CostOf(ctx, h.Client, id, s.Epoch, took()), nil
}

// attend stores checkpoints of a program for its step, while it runs and when a signal announces the end of
// the run. It returns the signals to forward to the ranks, and closes stored
// when it is done with the step.
func (h *Heir) attend(ctx context.Context, id job.ID, signals <-chan os.Signal, stored chan<- struct{}) <-chan os.Signal {
	out, leave := make(chan os.Signal), make(chan struct{})
	go func() {
		defer close(stored)
		say := func(text string) { h.Note("%s", text) }
		err := carry.AttendAlone(ctx, h.system(), leave, say, func(ctx context.Context, last bool) (carry.NodesCost, error) {
			return h.checkpoint(ctx, id, last)
		})
		if err != nil && ctx.Err() == nil && !errors.Is(err, errBack) {
			h.Note("no last checkpoint: %v", err)
			select {
			case out <- unix.SIGTERM:
			case <-ctx.Done():
			}
		}
	}()
	go func() {
		for told := false; ; {
			select {
			case s := <-signals:
				if s == unix.SIGTERM && !told {
					told = true
					close(leave)
					continue
				}
				select {
				case out <- s:
				case <-ctx.Done():
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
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

// endAlone records the end of the program, in case the job is run again for other programs.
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
		h.Note("should the job be run again for others, so is this program: %v", err)
	}
}

// besides reports whether the job has to be run again for programs that ran beside the one that has
// ended, or is left to the processes that attend them.
func (h *Heir) besides(ctx context.Context) (again, left bool) {
	attended, others, err := ledger.Beside(ctx, h.system(), h.Dir)
	if err != nil {
		h.Note("whether other programs of the job have ended is not known: %v", err)
	} else if attended+others > 0 {
		h.Note("other programs of the job have not ended: %d", attended+others)
	}
	return err != nil || attended == 0 && others > 0, err == nil && attended > 0
}

// giveBack halts the nodes and cancels the Slurm job, unless Slurm is ending it already. The job's stored
// state is removed, unless the program goes on: then the job is requeued, if there is a checkpoint to
// continue from. With left, other processes end the job.
func (h *Heir) giveBack(ctx context.Context, goesOn, left bool) {
	stored := filepath.Dir(filepath.Dir(h.Dir)) // of all jobs
	if _, err := h.Client.Halt(ctx, control.Halt{Purge: !goesOn && !left}); err != nil {
		h.Note("%v", err) // Slurm ends them
	}
	if goesOn {
		again, err := ledger.Rescue(ctx, h.system(), stored, true)
		if err != nil {
			h.Note("%v", err)
		}
		if again {
			h.Note("the job is run again, and goes on from its last checkpoint")
			return
		}
	}
	if left {
		return
	}
	if !goesOn {
		if err := ledger.Forget(ctx, h.system(), stored); err != nil {
			h.Note("what is stored of the job in %s stays: %v", stored, err)
		}
	}
	if err := h.system().Cancel(ctx); err != nil {
		h.Note("%v", err)
	}
}

// oneEnd merges into signals the notice of the batch system, which may signal the nodes, this process, or
// both. The second SIGTERM is left out: it would kill the ranks before they can end.
func oneEnd(ctx context.Context, signals <-chan os.Signal, told <-chan struct{}) <-chan os.Signal {
	out := make(chan os.Signal)
	go func() {
		ending := false
		for {
			s := os.Signal(unix.SIGTERM)
			select {
			case <-told:
			case s = <-signals:
			case <-ctx.Done():
				return
			}
			if s == unix.SIGTERM && ending {
				continue
			}
			ending = ending || s == unix.SIGTERM
			select {
			case out <- s:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}
