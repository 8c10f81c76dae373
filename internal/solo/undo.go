package solo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/internal/nsinit"
	"github.com/lampause/lampause/internal/statefile"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/pause"
)

// undo rolls the files of a program back with it.
type undo struct {
	ns    *nsinit.Namespace
	files journal.Config
	temp  string    // belongs to the images
	none  error     // why files do not go back; nil when they do
	stay  error     // why they did not go back with this run
	last  job.Epoch // the newest that a run may go on from
}

// watch starts the witness of file changes, from the first process in n on. The program also runs
// without a witness; the first checkpoint then says why there is none.
func watch(ctx context.Context, n *nsinit.Namespace, files journal.Config, temp string) *undo {
	u := &undo{ns: n, files: files, temp: temp}
	if len(files.Dirs) > 0 {
		_, u.none = n.Files(ctx, witness.Order{Op: witness.Open, Dirs: files.Dirs, Key: files.Key})
	}
	return u
}

// begin starts the journal of epoch e while the processes of pod are frozen. notes list what a return
// to the epoch will not restore.
func (u *undo) begin(ctx context.Context, e job.Epoch, pod *pause.Pod) (notes []string, err error) {
	if len(u.files.Dirs) == 0 {
		return nil, nil
	}
	if u.none != nil {
		return []string{fmt.Sprintf("when a run is killed, files get only their length back, not their contents: %v", u.none)}, nil
	}
	writers, err := writersOf(pod)
	if err != nil {
		return nil, err
	}
	a, err := u.ns.Files(ctx, witness.Order{Op: witness.Begin, Epoch: e, Writers: writers})
	for _, path := range a.Outside {
		if dir := filepath.Dir(path); !job.Within(path, []string{u.temp}) {
			a.Notes = append(a.Notes, fmt.Sprintf("files in %s do not go back with the program when a run is killed, as it runs in %s", dir, u.files.Dirs[0]))
		}
	}
	slices.Sort(a.Notes)
	return slices.Compact(a.Notes), err
}

// writersOf lists the files that the frozen processes of pod have open for writing.
func writersOf(pod *pause.Pod) ([]witness.Writer, error) {
	open, err := pod.Writers()
	writers := make([]witness.Writer, len(open))
	for i, w := range open {
		writers[i] = witness.Writer(w)
	}
	return writers, err
}

// committed drops the journals that no run can return to: the oldest image kept is the one before the newest.
func (u *undo) committed(ctx context.Context, e job.Epoch) error {
	before := u.last
	u.last = e
	if len(u.files.Dirs) == 0 || u.none != nil || before == 0 {
		return nil
	}
	_, err := u.ns.Files(ctx, witness.Order{Op: witness.Drop, Epoch: before})
	return err
}

// back restores the files to their state at an epoch.
func (u *undo) back(ctx context.Context, e job.Epoch) (notes []string, err error) {
	if u.last, u.stay = e, u.none; len(u.files.Dirs) == 0 {
		return nil, nil
	}
	if errors.Is(u.none, statefile.ErrNewer) {
		return nil, u.none
	}
	if u.none == nil {
		var a witness.Answer
		a, err = u.ns.Files(ctx, witness.Order{Op: witness.Back, Epoch: e, Claim: rand.Text()})
		if !errors.Is(err, journal.ErrUnknownEpoch) {
			return a.Notes, err
		}
		u.stay = err
	}
	notes = []string{fmt.Sprintf("files in %s: only lengths were put back: %v", u.files.Dirs[0], u.stay)}
	if err := u.forget(ctx); err != nil {
		notes = append(notes, fmt.Sprintf("old journals of files stay: %v", err))
	}
	return notes, nil
}

// forget drops journals that are no longer valid because files are put back without them.
func (u *undo) forget(ctx context.Context) error {
	if u.none != nil { // no witness has them open
		return journal.Remove(u.files)
	}
	j, err := journal.Find(u.files)
	if err != nil {
		return err
	}
	return errors.Join(j.Forget(ctx), j.Close())
}

// undone reports whether a file was put back already.
func (u *undo) undone(path string) bool { return u.stay == nil && job.Within(path, u.files.Dirs) }
