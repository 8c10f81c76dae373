package slurm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/cmd/lam/internal/batch"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/control"
	"github.com/lampause/lampause/internal/engine/undo"
	"github.com/lampause/lampause/internal/paths"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/hosts"
	"github.com/lampause/lampause/mpirun"
)

// OnNodes runs programs for package batch as jobs on several nodes. Each run of a program
// has a cluster of its own.
type OnNodes struct {
	On hosts.Options // the caller sets the daemon and its ports

	a      *Allocation
	placed spread
	args   []string // of mpirun; they may overrule the number of ranks
	stdout *os.File // of the script

	view   *view // nil unless the program starts its tasks itself
	script bool  // the program is the batch script
}

// Hear turns the batch system's notice to the nodes into a SIGTERM on signals. stdout is the script's.
func (n *OnNodes) Hear(signals chan<- os.Signal, stdout *os.File) {
	n.stdout = stdout
	n.On.Told = func() {
		select {
		case signals <- unix.SIGTERM:
		default: // enough signals are queued
		}
	}
}

// Start implements batch.Engine.
func (n *OnNodes) Start(ctx context.Context, p job.Program, a batch.Around) (batch.Program, error) {
	if a.Preflight {
		n.args = append([]string{"--preflight"}, n.args...)
	}
	return n.run(ctx, a, p.Env, nil)
}

// Check implements batch.Engine. The nodes check the contents when they read them, all at once.
func (n *OnNodes) Check(_ context.Context, images *image.JobDir, e job.Epoch) error {
	return eachImage(images, e, func(img *image.Reader) error { return img.BelongsTo(os.Geteuid()) })
}

// eachImage checks the image of each pod of an epoch, up to the first error.
func eachImage(images *image.JobDir, e job.Epoch, check func(*image.Reader) error) error {
	all, err := images.Epochs()
	for _, one := range all {
		for _, pod := range one.Pods {
			if one.Epoch != e || err != nil {
				continue
			}
			var img *image.Reader
			if img, err = images.Open(e, pod); err == nil {
				err = errors.Join(check(img), img.Close())
			}
		}
	}
	return err
}

// Restart implements batch.Engine.
func (n *OnNodes) Restart(ctx context.Context, images *image.JobDir, e job.Epoch, a batch.Around) (batch.Program, []job.Note, error) {
	p, err := n.run(ctx, a, os.Environ(), &control.Shared{Dir: images.Path(), Epoch: e, OnConflict: a.OnConflict})
	if apierror.ExitCode(err) == job.ExitConflict {
		err = conflictError{err}
	}
	return p, nil, err
}

// conflictError is a cluster's refusal to restart a program whose files were changed.
type conflictError struct{ error }

func (e conflictError) Unwrap() []error { return []error{e.error, job.ErrConflict} }

// run boots the cluster, and has mpirun start the program or follow it from an epoch on.
func (n *OnNodes) run(ctx context.Context, a batch.Around, env []string, from *control.Shared) (_ batch.Program, err error) {
	if warning := n.placed.crowded(n.a.Env.Get, runtime.NumCPU()); warning != "" {
		n.a.Note("%s", warning)
	}
	cluster, err := hosts.Hold(ctx, n.On, n.a.heir(ctx, n.On, n.stdout, a.Step))
	if err != nil {
		return nil, err
	}
	d := paths.Dirs{Runtime: n.On.RuntimeDir, State: n.On.StateDir}
	r := &nodesProgram{cluster: cluster, signals: make(chan os.Signal, 16), gone: make(chan struct{}), ended: make(chan struct{})}
	r.client = d.Client()
	p, release, err := n.a.Process("lam")
	if err == nil {
		release() // batch.Carry handles the signals
		p.Dirs, p.Signals, p.FilesKey, p.Begun, p.Ranks = d, r.signals, a.Files.Key, r.begun.Store, n.placed.ranks
		p.Environ, p.Become = env, nil
		if from != nil {
			p.Earlier, err = n.restart(ctx, r.client, *from, a.Printed)
		}
	}
	var own batch.Stdio
	if err == nil {
		own, err = a.Stdio.Again() // a.Stdio ends with others
	}
	if err != nil {
		r.end()
		return nil, err
	}
	p.Stdin, p.Stdout, p.Stderr = own[0], own[1], own[2]
	if n.script && pathOf(own[0]) != "" {
		p.Stdin = nil // the script opens the file itself
	}
	ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx))
	covered := make(chan struct{})
	if a.Covered == nil {
		close(covered)
	} else {
		p.Submitting = func(s *job.Spec) error {
			defer close(covered)
			n.describe(s, a)
			return a.Covered(ctx, undo.FilesOf(s))
		}
	}
	go func() { // ends when stop is called, at the latest
		defer close(r.ended)
		r.follow(ctx, func(ctx context.Context) int { return mpirun.Main(ctx, p, n.args) })
		if r.lost {
			close(r.gone)
			<-ctx.Done()
		}
		r.end()
		for _, f := range own {
			_ = f.Close() // the program's output ends
		}
	}()
	select { // a.Covered must not run beside the caller
	case <-covered:
	case <-r.gone:
	case <-r.ended:
	}
	return r, nil
}

// restart starts the program from where it is stored.
func (n *OnNodes) restart(ctx context.Context, c *control.Client, from control.Shared, printed string) (e mpirun.Earlier, err error) {
	if e.Printed, err = control.ParseCursor(printed); err != nil {
		return e, err
	}
	defer time.AfterFunc(3*time.Second, func() {
		n.a.Note("waiting until it is certain that the program runs nowhere else, which may take a minute")
	}).Stop()
	is, err := c.RestartFrom(ctx, from)
	if apierror.CodeOf(err) == apierror.NoRoom { // fewer nodes than before
		from.NoSpare = job.NoSpareShare
		is, err = c.RestartFrom(ctx, from)
	}
	e.Job = is.Job
	return e, err
}

// nodesProgram is a job on a cluster that ends with it.
type nodesProgram struct {
	cluster *hosts.Held
	client  *control.Client
	signals chan os.Signal
	begun   atomic.Pointer[mpirun.Watched] // nil before its output is read
	stop    context.CancelFunc

	gone   chan struct{} // closed when the program is lost: what is left of it can be stored until Close
	ended  chan struct{} // closed when nothing of it is left; then these are set
	status unix.WaitStatus
	lost   bool // it did not end by itself
}

// follow runs mpirun until the job ends.
func (r *nodesProgram) follow(ctx context.Context, mpirun func(context.Context) int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		mute(ctx, r.cluster.Ended, func(ctx context.Context) error {
			_, err := r.client.Nodes(ctx)
			return err
		})
	}()
	code := mpirun(ctx)
	r.status = unix.WaitStatus(code << 8) //nolint:gosec // an exit code
	if r.lost = ctx.Err() != nil; r.lost || code == 0 || r.begun.Load() == nil {
		return
	}
	asking, stop := context.WithTimeout(ctx, askMax)
	defer stop()
	detail, err := r.client.Job(asking, r.begun.Load().ID)
	if err == nil && detail.Spec.Preflight && code == job.ExitUsage { // another run would end alike
		return
	}
	if r.lost = err != nil || !detail.Own; r.lost && code == 128+int(unix.SIGKILL) {
		r.status, r.lost = unix.WaitStatus(unix.SIGKILL), false // like an OOM kill: it did not end by itself either
	}
}

// muteMax is how long a program may stay frozen, with most of its nodes unreachable, before it continues in
// another run.
const muteMax = 10 * time.Minute

// mute returns when no daemon is left to report how the job ends: the nodes have ended, or no majority has
// answered for too long.
func mute(ctx context.Context, ended <-chan struct{}, ask func(context.Context) error) {
	for heard := time.Now(); time.Since(heard) < muteMax; {
		select {
		case <-ended:
			return
		case <-ctx.Done():
			return
		case <-time.After(muteMax / 20):
		}
		actx, cancel := context.WithTimeout(ctx, askMax)
		if ask(actx) == nil {
			heard = time.Now()
		}
		cancel()
	}
}

// askMax bounds a question to a cluster that may have no leader.
const askMax = 5 * time.Second

// end ends the cluster.
func (r *nodesProgram) end() {
	ctx, cancel := context.WithTimeout(context.Background(), askMax)
	defer cancel()
	_ = r.client.Release(ctx)       // else the next run has to wait longer
	nodes, _ := r.client.Nodes(ctx) // none without a leader
	r.cluster.End(nodes)
}

// Checkpoint implements batch.Program. Output printed until the ranks are frozen is in the image, too, so the
// marks of the output may be taken earlier.
func (r *nodesProgram) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h batch.Hooks) (s batch.Saved, err error) {
	w := r.begun.Load()
	if w == nil {
		return s, errors.New("the program has not begun")
	}
	begin := time.Now()
	before, err := r.client.Job(ctx, w.ID)
	if err != nil {
		return s, err
	}
	defer w.Retain()()
	printed, release, err := w.Hold()
	if err != nil {
		return s, err
	}
	defer release(false)
	if err := h.Standing(printed.String()); err != nil {
		return s, err
	}
	if w.Repeats() {
		h.Repeats()
	}
	if w.RepeatsStderr() {
		h.RepeatsStderr()
	}
	store := r.client.VacateTo
	if !last {
		release(false)
		store = r.client.CheckpointTo
	}
	done, err := store(ctx, w.ID, images.Path())
	if err != nil {
		return s, err
	}
	s = batch.Saved{
		Epoch: done.Epoch, Stall: time.Duration(done.StallMS * float64(time.Millisecond)), Took: time.Since(begin), Bytes: done.Bytes, New: done.Stored,
	}
	if detail, err := r.client.Job(ctx, w.ID); err == nil { // else as the last time
		if detail.Spec.Launcher != "" && (before.State == job.Recovering || detail.Incarnation != before.Incarnation) {
			return s, errors.New("a recovery may have reordered the output meanwhile")
		}
		s.Files = undo.FilesOf(&detail.Spec)
		for _, b := range detail.Bills {
			if err := w.CheckInput(b.Incarnation); err != nil && b.Epoch == 0 {
				return s, err
			}
		}
	}
	if err := h.Written(s.Epoch, s.Bytes); err != nil || !last {
		return s, err
	}
	release(true) // the next run prints the rest
	select {
	case <-r.gone:
	case <-r.ended:
	}
	return s, r.Close()
}

// Remains implements batch.Remains.
func (r *nodesProgram) Remains(ctx context.Context, images *image.JobDir, printed string) (batch.Saved, error) {
	w := r.begun.Load()
	if w == nil {
		return batch.Saved{}, errors.New("the program had not begun")
	}
	return remains(ctx, r.client, w.ID, images, printed)
}

// remains stores the newest checkpoint of a job that has ended for want of nodes, unless its image lacks some
// of the output printed since an earlier checkpoint.
func remains(ctx context.Context, c *control.Client, id job.ID, images *image.JobDir, printed string) (s batch.Saved, err error) {
	asking, stop := context.WithTimeout(ctx, askMax)
	defer stop()
	if is, err := c.Job(asking, id); err != nil || !is.State.Final() {
		return s, cmp.Or(err, errors.New("the job has not ended"))
	}
	return storedSince(ctx, c.CheckpointTo, id, images, printed)
}

// storedSince stores a checkpoint by calling store, and refuses it if its image lacks some of the output
// printed since a position.
func storedSince(
	ctx context.Context, store func(context.Context, job.ID, string) (control.Checkpointed, error), id job.ID, images *image.JobDir, printed string,
) (s batch.Saved, err error) {
	since, err := control.ParseCursor(printed)
	if err != nil {
		return s, err
	}
	done, err := store(ctx, id, images.Path())
	if err != nil {
		return s, err
	}
	err = eachImage(images, done.Epoch, func(img *image.Reader) error { return hasSince(img, since) })
	return batch.Saved{Epoch: done.Epoch, Bytes: done.Bytes, New: done.Stored}, err
}

// hasSince refuses an image without all that its ranks have written since a position.
func hasSince(img *image.Reader, since control.Cursor) error {
	for _, n := range img.Manifest().Stdio {
		if n.FD > 0 && n.Bytes-since[control.Stream{Rank: n.Rank, FD: n.FD}] > job.OutputTail {
			return fmt.Errorf("rank %d has written more than %s since the one before", n.Rank, job.SizeText(job.OutputTail))
		}
	}
	return nil
}

// Signal implements batch.Program.
func (r *nodesProgram) Signal(s unix.Signal) error {
	select {
	case r.signals <- s:
	case <-r.gone:
	case <-r.ended:
	}
	return nil
}

// Asks implements batch.Program. The cluster handles the requests of its ranks itself.
func (r *nodesProgram) Asks() <-chan struct{} { return nil }

// Catches implements batch.Program. Only mpirun signals ranks.
func (r *nodesProgram) Catches(unix.Signal) (bool, error) { return false, nil }

// Wait implements batch.Program.
func (r *nodesProgram) Wait(ctx context.Context) (unix.WaitStatus, error) {
	select {
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-r.gone:
		if r.status.ExitStatus() == job.ExitConflict { // mpirun has listed the files; another run would end alike
			return 0, &apierror.Exit{Code: job.ExitConflict, Err: job.ErrConflict}
		}
		return 0, batch.ErrLost
	case <-r.ended:
	}
	return r.status, nil
}

// Close implements batch.Program.
func (r *nodesProgram) Close() error {
	r.stop()
	<-r.ended
	return nil
}
