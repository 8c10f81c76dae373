package solo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/pause"
)

// Rollback is what `rollback -o json` prints. Times are in milliseconds.
type Rollback struct {
	PID           int       `json:"pid"`
	Epoch         job.Epoch `json:"epoch"`
	RollbackMS    float64   `json:"rollback_ms"`
	RestoredBytes int64     `json:"restored_bytes"`
	Notes         []string  `json:"notes,omitempty"` // files that are not as they were

	findings []job.Note
}

// Verdict is the error with which the command ends after its report, nil if everything was restored.
func (r *Rollback) Verdict() error { return verdict(0, r.findings) }

// killTree kills a process with its descendants.
func killTree(pid int) error {
	pids, err := procfs.Tree(pid)
	return errors.Join(err, signalAll(pids, unix.SIGKILL))
}

// RollBack puts process pid and what belongs to it back to the image that arg names. After a
// refusal they run on as they were; after another error they are killed.
func RollBack(ctx context.Context, pid int, arg string, files FileOptions, extra Outsiders) (_ *Rollback, err error) {
	img, err := ownImage(arg)
	if err != nil {
		return nil, err
	}
	state, err := coveredBy(img.Manifest().PMI)
	if err != nil {
		return nil, errors.Join(err, img.Close())
	}
	files.Scope = undo.WithScope(state.Files, files.Scope)
	way, err := filesOf(pid, files)
	if err != nil {
		return nil, errors.Join(err, img.Close())
	}
	defer func() { err = errors.Join(err, way.Close()) }()
	way.aim(state, job.ConflictLeave, false)
	ctx, task := meter.Begin(ctx, meter.Load, img.MemoryBytes())
	defer task.End(&err)
	s, err := adoptImage(ctx, pid, img, way, extra)
	if err != nil {
		return nil, errors.Join(err, img.Close())
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := pause.VerifyAdopted(ctx, s.Pod); err != nil {
		return nil, err
	}
	limit := opLimit
	if way.Plays() {
		limit = filesLimit
	}
	ctx, cancel := progress.WithTimeout(ctx, limit)
	defer cancel()
	begin := time.Now()
	if _, err := s.Stop(ctx); err != nil {
		return nil, err
	}
	if way.Plays() { // a refusal in the middle of the rollback would end the program
		if err := journal.CheckRoom(ctx, way.Files, state.Epoch); err != nil {
			return nil, err
		}
	}
	epoch := img.Manifest().Epoch
	r, err := s.Rollback(ctx, epoch, uint64(time.Now().UnixNano())) //nolint:gosec // any number that was not used
	var refusal *pause.Refusal
	if errors.As(err, &refusal) { // nothing was touched: they run on when the pod is closed
		return nil, explain(err)
	}
	var findings []job.Note
	if err == nil {
		way.notes = append(way.notes, r.Notes...)
		findings = job.Findings(way.policy, way.notes)
		err = errors.Join(way.restored(ctx), way.program.Log.add(findings))
	}
	if err == nil {
		_, err = s.Release(ctx, false)
	}
	if err != nil { // it is partly rolled back and must not run on
		return nil, errors.Join(fmt.Errorf("process %d is lost; restart it from the image: %w", pid, err), killTree(pid))
	}
	took := msSince(begin)
	failed := s.Callbacks().Await(ctx)
	findings = append(findings, job.Notes(job.NoteCallback, failed...)...)
	return &Rollback{PID: pid, Epoch: epoch, RollbackMS: took, RestoredBytes: r.Bytes, Notes: slices.Concat(job.Texts(way.notes), failed), findings: findings}, nil
}

// filesLimit is opLimit for the start of the witness, and for a rollback that copies the contents of files.
const filesLimit = 10 * opLimit

// adoptImage returns the session of process pid, ready to go back to an image, which it then owns.
func adoptImage(ctx context.Context, pid int, img *image.Reader, way *procFiles, extra Outsiders) (*engine.Session, error) {
	s, err := way.newSession(kernel.New(nil), pid, extra, nil, 0)
	if err != nil {
		return nil, err
	}
	// Preflight makes the pod discover all processes. Obstacles in their current descriptors do not
	// matter: the rollback closes those.
	r, err := s.Preflight(ctx)
	if err == nil && len(r.Unfit) > 0 {
		err = explain(&pause.Refusal{Obstacles: r.Unfit})
	}
	if err == nil {
		moveThreads(img.Manifest(), allottedTo(pid))
		if err = s.Pod.Adopt(ctx, img, nil); err != nil {
			err = fmt.Errorf("process %d: %w (only the processes that the image was made of go back in place, and none of them may have ended; lam proc restart rebuilds them)", pid, err)
		}
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}
