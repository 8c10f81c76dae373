package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// runsName is the file in a shared directory that tells other clusters whether a job runs,
// and from which epochs it can continue. It prevents a second run beside the first, and
// ends a run that was out of touch while another began.
const runsName = "RUNS"

// runsFormat is the version of that file.
const runsFormat statefile.Format = 1

// running is the content of that file.
type running struct {
	Life   string      `json:"life"`   // scheduler.Job.Life, the newest one
	Next   string      `json:"next"`   // what follows it, "" while it goes on
	Epochs []job.Epoch `json:"epochs"` // of the job's past, not of a future that was given up
	At     time.Time   `json:"at"`     // differs from one note to the next, for as long as the life goes on

	// Before is the note that this one replaced, kept until the life's next beat. None of its
	// ranks has computed so far.
	Before *running `json:"before,omitempty"`
}

// What follows a life.
const (
	ended    = "ended"
	ending   = "ending"   // its ranks are about to end
	finished = "finished" // it ended by itself, and its files do not go back any more
	refused  = "refused"  // it did not begin: what was noted before holds again
)

// Timing of the notes. A run that writes no note for that long has ended, or lost its storage.
const (
	beatEvery = 4 * time.Second
	beatMax   = 10 * time.Second // of one node; then another one is asked
	silentFor = time.Minute
	noticed   = 2 * beatEvery       // by then, a life that still beats has seen that its note was replaced
	endingFor = silentFor - heldFor // leases run out, as none is granted any more
)

// runs returns what is noted in dir.
func runs(dir string) (running, error) {
	f, err := statefile.Open(filepath.Join(dir, runsName), os.O_RDONLY, statefile.Small)
	if errors.Is(err, fs.ErrNotExist) {
		return running{Next: ended}, nil
	}
	if err != nil {
		return running{}, err
	}
	defer func() { _ = f.Close() }() // read only
	return readRuns(f)
}

func readRuns(f *os.File) (running, error) {
	var r running
	var note json.RawMessage // the end of a longer one may follow it
	err := json.NewDecoder(f).Decode(&note)
	if errors.Is(err, io.EOF) { // the disk was full when it was made
		return running{Next: ended}, nil
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", f.Name(), err)
	}
	err = runsFormat.Unmarshal(f.Name(), note, &r)
	return r, err
}

// text has a fixed length, so that concurrent writes of two nodes leave one of the notes intact.
func (r running) text() ([]byte, error) {
	r.At = time.Now().UTC()
	b, err := json.Marshal(runsFormat.Stamp(r))
	return fmt.Appendf(nil, "%-511s\n", b), err
}

// write writes in place, and closes f.
func (r running) write(f *os.File) error {
	text, err := r.text()
	if err == nil {
		_, err = f.WriteAt(text, 0)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// another reports whether a life other than this one began there.
func (r running) another(life string) bool { return r.Life != "" && r.Life != life }

// taken reports whether another life began after the given one.
//
// Expected errors: apierror.Busy while that is not certain.
func (r running) taken(life string) (bool, error) {
	if r.another(life) && r.Before != nil && r.Before.Life == life && time.Since(r.At) < silentFor {
		return false, apierror.New(apierror.Busy, "another cluster is about to restart it")
	}
	return r.another(life), nil
}

// beat notes that a life goes on, or what follows it, and which epochs the job's past has.
// It returns what running.taken does. It writes in place, as clients of a file server see
// that soonest, and only into the file that it has read, because take replaces the file.
func beat(dir, life, next string, epochs []job.Epoch) (taken bool, err error) {
	f, err := statefile.Open(filepath.Join(dir, runsName), os.O_RDWR|os.O_CREATE, statefile.Small)
	if err != nil {
		return false, err
	}
	is, err := readRuns(f)
	if err == nil {
		taken, err = is.taken(life)
	}
	if taken || err != nil {
		return taken, errors.Join(err, f.Close())
	}
	note := running{Life: life, Next: next, Epochs: epochs}
	switch {
	case next == refused && is.Before == nil: // it was not noted
		return false, f.Close()
	case next == refused:
		note = *is.Before
	case is.Next == finished: // final; late beats do not change it
		note.Next = finished
	}
	if err := note.write(f); err != nil {
		return false, err
	}
	if is, err = runs(dir); err != nil {
		return false, err
	}
	return is.taken(life)
}

// take begins a life once no earlier life is reported as running. former is a life that is known to
// be over. The parameter of is the life whose images the job continues from, "" if they are in the
// directory. Files that another life has changed since do not match these images.
//
// Expected errors: apierror.Busy.
func take(ctx context.Context, dir, former, of, life string) error {
	is, err := silence(ctx, dir, former)
	if err != nil {
		return err
	}
	sure := is.Life == former || is.Next != ""
	is.Before = nil // that life's files may have gone back already
	switch {
	case is.Next == finished:
		return apierror.New(apierror.Busy, "the job in %s has ended by itself: its files are final", dir)
	case of != "" && is.another(of):
		return apierror.New(apierror.Busy, "the job has run from %s since, and its files went on with it: restart it with `lam restart %s`", dir, dir)
	}
	if err := replace(dir, running{Life: life, Epochs: is.Epochs, Before: &is}); err != nil || sure {
		return err
	}
	select { // another cluster may have waited for the same silence, and the former life be back
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(noticed):
	}
	if is, err = runs(dir); err == nil && is.another(life) {
		err = goesOn(dir)
	}
	return err
}

// replace writes a new file, so that a process that has read the old file cannot overwrite the
// note. If there is no room for a new file, the old one is used: a late beat can then end the new
// life, but nothing worse.
func replace(dir string, r running) error {
	path := filepath.Join(dir, runsName)
	text, err := r.text()
	if err == nil {
		err = statefile.Replace(path, text)
	}
	if !apierror.FullDisk(err) {
		return err
	}
	f, ferr := os.OpenFile(path, os.O_RDWR, 0)
	if ferr != nil {
		return err
	}
	return r.write(f)
}

// silence waits until no life but former goes on, and returns the last note.
//
// Expected errors: apierror.Busy.
func silence(ctx context.Context, dir, former string) (running, error) {
	was, err := runs(dir)
	tick := time.NewTicker(beatEvery / 4)
	defer tick.Stop()
	for since := time.Now(); err == nil; {
		wait := silentFor
		if was.Next == ending {
			wait = endingFor
		}
		if was.Life == former || was.Next == ended || was.Next == finished || time.Since(since) >= wait {
			return was, nil
		}
		select {
		case <-ctx.Done():
			return was, ctx.Err()
		case <-tick.C:
		}
		var is running
		if is, err = runs(dir); err != nil || is.At.Equal(was.At) {
			continue
		}
		if is.Next == "" && is.Life != former {
			return is, apierror.New(apierror.Busy, "the job in %s still runs, in another cluster: end it there first", dir)
		}
		was, since = is, time.Now()
	}
	return was, err
}

// settle has a life that was not bound to a directory begin there, unless another life has
// left checkpoints.
//
// Expected errors: apierror.Busy.
func settle(dir *image.JobDir, life string) error {
	is, err := runs(dir.Path())
	if err != nil || !is.another(life) {
		return err
	}
	there, err := whole(dir, is.Epochs)
	if err == nil && len(there) > 0 {
		err = apierror.New(apierror.Busy, "%s has epoch %d of this job, of which this cluster does not know: go on from there with `lam restart %s`, or remove the directory",
			dir.Path(), there[len(there)-1], dir.Path())
	}
	if err != nil {
		return err
	}
	return replace(dir.Path(), running{Life: life})
}
