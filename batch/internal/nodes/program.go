package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/boot/hosts"
	"github.com/lampause/lampause/mpirun"
)

// nodesProgram is a job on a cluster that ends with it.
type nodesProgram struct {
	cluster *hosts.Held
	common  string // see Engine.commonDir
	client  *control.Client
	signals chan os.Signal
	begun   atomic.Pointer[mpirun.Watched] // nil before its output is read
	exited  atomic.Bool                    // it has ended by itself, and the cluster may be gone
	stop    context.CancelFunc
	costs   costs

	suspends, suspended bool // see suspend

	script  bool
	files   map[int]*outputFile // see Engine.connect
	watcher *watcher

	gone    chan struct{} // closed when the program is lost: what is left of it can be stored until Close
	ended   chan struct{} // closed when nothing of it is left; then these are set
	status  unix.WaitStatus
	lost    bool  // it did not end by itself
	noSpace error // the refusal, if a disk was too full to roll its files back
}

// follow runs mpirun until the job ends.
func (r *nodesProgram) follow(ctx context.Context, mpirun func(context.Context) int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		r.watcher.run(ctx)
	}()
	code := mpirun(ctx)
	r.status = unix.WaitStatus(code << 8) //nolint:gosec // an exit code
	if r.lost = ctx.Err() != nil; r.lost || code == 0 || r.begun.Load() == nil {
		return
	}
	asking, stop := wait.WithTimeout(ctx, askMax)
	defer stop()
	detail, err := r.client.Job(asking, r.begun.Load().ID)
	if err == nil && detail.Spec.Preflight && code == job.ExitUsage { // another run would end alike
		return
	}
	if detail.NoSpace {
		r.noSpace = apierror.New(apierror.NoSpace, "%s", detail.Reason).WithExit(job.ExitConflict)
	}
	if r.lost = err != nil || !detail.Own; r.lost && code == 128+int(unix.SIGKILL) {
		r.status, r.lost = unix.WaitStatus(unix.SIGKILL), false // like an OOM kill: it did not end by itself either
	}
}

func (r *nodesProgram) finishOutput() (err error) {
	for _, f := range r.files {
		err = errors.Join(err, f.finish())
	}
	return err
}

// askMax bounds a question to a cluster that may have no leader.
const askMax = 5 * time.Second

// end ends the cluster.
func (r *nodesProgram) end() {
	ctx, cancel := wait.WithTimeout(context.Background(), askMax)
	defer cancel()
	_ = r.client.Release(ctx)       // else the next run has to wait longer
	nodes, _ := r.client.Nodes(ctx) // none without a leader
	r.cluster.End(nodes)
	r.removeCommon()
}

// removeMax bounds the wait for the removal of the nodes' images, as the job may yet have to be requeued.
const removeMax = 2 * time.Second

// removeCommon removes the images of a cluster that has ended. What it misses goes in the next run, or with the step.
func (r *nodesProgram) removeCommon() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = os.RemoveAll(r.common) // nothing for ""
	}()
	select {
	case <-done:
	case <-time.After(removeMax):
	}
}

// Checkpoint implements carry.Program. Output printed until the ranks are frozen is in the image, too, so the
// marks of the output may be taken earlier.
func (r *nodesProgram) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h carry.Hooks) (s carry.Saved, err error) {
	w := r.begun.Load()
	if w == nil {
		return s, errors.New("the program has not begun")
	}
	before, err := r.afterRecovery(ctx, w.ID, w.Knows)
	if err != nil {
		return s, err
	}
	took, stop := timeAnswered(ctx, r.client.Nodes)
	defer stop()
	defer w.Retain()()
	printed, release, err := w.Hold()
	if err != nil {
		return s, err
	}
	defer release(false)
	if err := h.Standing(printed.String()); err != nil {
		return s, err
	}
	for _, f := range r.files {
		if !f.intact() {
			h.Repeats()
		}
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
		if is, jerr := r.client.Job(ctx, w.ID); r.exited.Load() || jerr == nil && is.Own {
			err = fmt.Errorf("%w: %w", err, unix.ESRCH)
		} else if jerr == nil && is.State.Final() {
			err = fmt.Errorf("%w: %w", err, carry.ErrLost)
		} else if apierror.CodeOf(err) == apierror.NoSpace {
			err = fullError{err}
		}
		return s, err
	}
	s = carry.Saved{
		Epoch: done.Epoch, Stall: time.Duration(done.StallMS * float64(time.Millisecond)), Took: took(), Bytes: done.Bytes, New: done.Stored,
	}
	if detail, err := r.client.Job(ctx, w.ID); err == nil { // else as the last time
		if detail.Spec.Launcher != "" && detail.Incarnation != before {
			return s, errors.New("the job was rolled back meanwhile; the checkpoint is tried again")
		}
		if s.Files = undo.FilesOf(&detail.Spec); last {
			s.OnNodes = &carry.NodesCost{Since: r.costs.since(detail.Job)}
		}
		for _, b := range detail.Bills {
			if err := w.CheckInput(b.Incarnation); err != nil && b.Epoch == 0 {
				return s, err
			}
		}
	}
	for fd, f := range r.files {
		f.fix(printed[control.Stream{FD: fd}])
	}
	if err := h.Written(s.Epoch, s.Bytes); err != nil {
		return s, err
	}
	if !last {
		s.OnNodes = r.costs.of(ctx, r.client, w.ID, s.Epoch, s.Took)
		return s, nil
	}
	release(true) // the next run prints the rest
	select {
	case <-r.gone:
	case <-r.ended:
	}
	return s, r.Close()
}

// fullError is a lack of room in the directory of the checkpoints.
type fullError struct{ error }

// Error completes the cluster's advice to choose another directory.
func (e fullError) Error() string { return e.error.Error() + " with --lam-dir" }

func (e fullError) Unwrap() []error { return []error{e.error, unix.ENOSPC} }

// postponeMax bounds the wait of a checkpoint for a recovery, and postponeBy is how often it asks.
const postponeMax, postponeBy = time.Minute, 200 * time.Millisecond

var errEnded = fmt.Errorf("the program has ended: %w", unix.ESRCH)

// afterRecovery returns the incarnation of a job, once its output can be marked. A launcher inside the job merges
// lines in another order after a recovery or restart, so a checkpoint with earlier marks would be discarded.
// knows is mpirun.Watched.Knows: the news of a rollback may arrive after the recovery has ended.
//
// Expected errors: unix.ESRCH if the program has ended; one if the recovery goes on or has failed; those of the client.
func (r *nodesProgram) afterRecovery(ctx context.Context, id job.ID, knows func(int, job.Incarnation) bool) (job.Incarnation, error) {
	waiting, cancel := wait.WithTimeout(ctx, postponeMax)
	defer cancel()
	for !r.exited.Load() {
		is, err := r.client.Job(ctx, id)
		switch {
		case r.exited.Load(): // that explains any error
		case err != nil, is.Spec.Launcher == "", is.State != job.Recovering && knows(is.Spec.Ranks, is.Incarnation):
			return is.Incarnation, err
		case is.State.Final() && is.Own:
			return 0, errEnded
		case is.State.Final():
			return 0, carry.ErrLost
		case !wait.Sleep(waiting, postponeBy):
			return 0, errors.New("the job or its output is still recovering; the checkpoint is tried again")
		}
	}
	return 0, errEnded
}

// Remains implements carry.Remains.
func (r *nodesProgram) Remains(ctx context.Context, images *image.JobDir, printed string) (carry.Saved, error) {
	w := r.begun.Load()
	if w == nil {
		return carry.Saved{}, errors.New("the program had not begun")
	}
	return StoreRemains(ctx, r.client, w.ID, images, printed)
}

// StoreRemains stores the newest checkpoint of a job that has ended for want of nodes, unless its image lacks some
// of the output printed since an earlier checkpoint.
func StoreRemains(ctx context.Context, c *control.Client, id job.ID, images *image.JobDir, printed string) (s carry.Saved, err error) {
	asking, stop := wait.WithTimeout(ctx, askMax)
	defer stop()
	if is, err := c.Job(asking, id); err != nil || !is.State.Final() {
		return s, cmp.Or(err, errors.New("the job has not ended"))
	}
	return StoredSince(ctx, c.CheckpointTo, id, images, printed)
}

// StoredSince stores a checkpoint by calling store, and refuses it if its image lacks some of the output
// printed since a position.
func StoredSince(
	ctx context.Context, store func(context.Context, job.ID, string) (control.Checkpointed, error), id job.ID, images *image.JobDir, printed string,
) (s carry.Saved, err error) {
	since, err := control.ParseCursor(printed)
	if err != nil {
		return s, err
	}
	done, err := store(ctx, id, images.Path())
	if err != nil {
		return s, err
	}
	err = eachImage(images, done.Epoch, func(img *image.Reader) error { return hasSince(img, since) })
	return carry.Saved{Epoch: done.Epoch, Bytes: done.Bytes, New: done.Stored}, err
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

// Signal implements carry.Program.
func (r *nodesProgram) Signal(s unix.Signal) error {
	if s == unix.SIGTSTP || s == unix.SIGCONT {
		r.suspend(s == unix.SIGTSTP)
		return nil
	}
	if w := r.begun.Load(); r.script && w != nil { // mpirun would take some for orders to end the job
		ctx, cancel := wait.WithTimeout(context.Background(), askMax)
		defer cancel()
		if r.client.Signal(ctx, w.ID, int(s)) == nil || s != unix.SIGTERM {
			return nil
		}
	}
	select {
	case r.signals <- s:
	case <-r.gone:
	case <-r.ended:
	}
	return nil
}

// suspend suspends or resumes the ranks, if the batch system signals only the script's node.
func (r *nodesProgram) suspend(on bool) {
	w, order := r.begun.Load(), control.Resume
	if !r.suspends || w == nil || on == r.suspended {
		return
	}
	if r.suspended = on; on {
		order = control.Suspend
	}
	ctx, cancel := wait.WithTimeout(context.Background(), askMax)
	defer cancel()
	_ = r.client.Do(ctx, w.ID, order) // it may have ended
}

// Asks implements carry.Program. The cluster handles the requests of its ranks itself.
func (r *nodesProgram) Asks() <-chan struct{} { return nil }

// WatchLosses implements carry.LossWatcher. The cluster's own next checkpoint does not protect the job's next run.
func (r *nodesProgram) WatchLosses(ctx context.Context, report func(job.JournalLoss)) {
	var known control.Protection
	for !known.Ended && wait.Sleep(ctx, postponeBy) {
		w := r.begun.Load()
		if w == nil {
			continue
		}
		if now, err := r.client.Protection(ctx, w.ID, known); err == nil { // the watcher deals with a silent cluster
			if now.JournalLoss != known.JournalLoss {
				report(now.JournalLoss)
			}
			known = now
		}
	}
}

// Catches implements carry.Program. Only mpirun signals ranks.
func (r *nodesProgram) Catches(unix.Signal) (bool, error) { return false, nil }

// Wait implements carry.Program.
func (r *nodesProgram) Wait(ctx context.Context) (unix.WaitStatus, error) {
	select {
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-r.gone:
		if r.noSpace != nil {
			return 0, conflictError{r.noSpace}
		}
		if r.status.ExitStatus() == job.ExitConflict { // mpirun has listed the files; another run would end alike
			return 0, &apierror.Exit{Code: job.ExitConflict, Err: job.ErrConflict}
		}
		return 0, carry.ErrLost
	case <-r.ended:
	}
	return r.status, nil
}

// Close implements carry.Program.
func (r *nodesProgram) Close() error {
	r.stop()
	<-r.ended
	return nil
}
