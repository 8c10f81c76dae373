package solo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/wishes"
)

// Restart is what `restart -o json` prints, on stderr unless --detach. Times
// are in milliseconds.
type Restart struct {
	PID       int                `json:"pid"`
	Epoch     job.Epoch          `json:"epoch"`
	RestoreMS float64            `json:"restore_ms"`
	Bytes     int64              `json:"bytes"`
	TimesMS   map[string]float64 `json:"times_ms"`
	Notes     []string           `json:"notes,omitempty"`
}

// RestartOptions are the flags of `lam proc restart`.
type RestartOptions struct {
	FileOptions
	OnConflict job.OnConflict
	PIDFile    string
	Extra      []string
	Built      func() // called before the processes get the terminal and run; may be nil
}

// RunAgain rebuilds the processes of the image that arg names, calls started, and supervises them until
// they end.
func RunAgain(ctx context.Context, arg string, o *RestartOptions, started func(*Restart) error) (err error) {
	extra, err := parseExtras(o.Extra)
	if err != nil {
		return err
	}
	defer extra.close()
	signals := TakeSignals()
	defer signal.Stop(signals)
	img, err := ownImage(arg)
	if err != nil {
		return err
	}
	closeImage := func() error {
		if img == nil {
			return nil
		}
		err := img.Close()
		img = nil
		return err
	}
	defer func() { err = errors.Join(err, closeImage()) }()
	way, err := filesAgain(ctx, img.Manifest(), imagesOf(img), o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, way.Close()) }()
	c, m := &way.program, img.Manifest()
	if len(m.Ranks) == 0 {
		return fmt.Errorf("%w: %s has no process", image.ErrMismatch, arg)
	}
	root := m.Ranks[0]
	n, none, err := c.start(ctx, root)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close()); c.end() }()
	if none != nil && way.unrecorded { // an earlier restart on such a kernel has removed the journal
		way.notes = []job.Note{way.Unrecorded(false)}
	}
	begin := time.Now()
	built, err := rebuildWith(ctx, n, img, way, extra)
	if err != nil {
		return err
	}
	if none != nil {
		way.notes = append(way.notes, job.Note{Kind: job.NoteInfo, Text: c.unseen(none)})
	}
	defer func() { err = errors.Join(err, built.Close()) }()
	r := &Restart{PID: built.PIDs()[root], Epoch: m.Epoch, Bytes: built.Processes.Bytes, Notes: job.Texts(way.notes), TimesMS: built.TimesMS()}
	if o.Built != nil {
		o.Built()
	}
	back, resized := terminal(m)
	defer back()
	front := foregroundOf(m, built.PIDs(), root)
	defer foreground(front)() // before any process can read from the terminal
	warnUnrecorded(clearKilled(imagesOf(img)))
	late, err := built.Release(ctx)
	if err = errors.Join(closeImage(), err); err != nil {
		return err
	}
	r.Notes = append(r.Notes, late...)
	if resized {
		_ = unix.Kill(front, unix.SIGWINCH) //nolint:errcheck // it may have ended
	}
	r.RestoreMS = msSince(begin)
	if err := errors.Join(writePID(o.PIDFile, r.PID), started(r), way.Close()); err != nil {
		return err
	}
	return c.ended(attend(ctx, n, root, r.PID, signals))
}

// Rebuilt are the processes with their connections, all of them still frozen.
type Rebuilt struct{ restart.Pod }

// PIDs maps the pids of the image to those that the caller sees.
func (r *Rebuilt) PIDs() map[int]int { return r.Processes.PIDs() }

// Release resumes connections and processes, and returns when the callbacks have run. notes lists their
// failures, for the user.
func (r *Rebuilt) Release(ctx context.Context) (notes []string, err error) {
	limit, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	part, err := tellRestored(limit, slices.Collect(maps.Values(r.PIDs())), wishes.Restarted)
	if err != nil {
		return nil, err
	}
	if err := r.Pod.Release(limit, false); err != nil {
		return nil, errors.Join(err, part.Close())
	}
	return part.end(limit, false), nil
}

// outside gives our own standard streams to the processes, and the files that the user has named.
type outside struct{ extra *Extras }

// Descriptor implements migrate.Sources.
func (o outside) Descriptor(_ context.Context, _ int, d *image.Description) (int, error) {
	for i, name := range pause.StdioNames() {
		if d.External == name {
			return o.extra.standard(i), nil
		}
	}
	if d.Kind == image.FDTTY {
		return o.extra.open(d.Path, d.Flags)
	}
	if fd, ok, err := o.extra.get(d.External, d.Flags); ok {
		return fd, err
	}
	return -1, fmt.Errorf("%w: %s %s has its other end outside of the image", image.ErrMismatch, d.Kind, d.External+d.Path)
}
