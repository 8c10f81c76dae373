package solo

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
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
	s, err := way.adopt(ctx, n, built, m)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if none != nil {
		way.notes = append(way.notes, job.Note{Kind: job.NoteInfo, Text: c.unseen(none)})
	}
	r := &Restart{PID: built.Processes.PIDs()[root], Epoch: m.Epoch, Bytes: built.Processes.Bytes, Notes: job.Texts(way.notes), TimesMS: built.TimesMS()}
	if o.Built != nil {
		o.Built()
	}
	back, resized := terminal(m)
	defer back()
	front := foregroundOf(m, built.Processes.PIDs(), root)
	defer foreground(front)() // before any process can read from the terminal
	warnUnrecorded(clearKilled(imagesOf(img)))
	late, err := Release(ctx, s)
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
	return c.await(ctx, n, root, r.PID, signals)
}

// adopt returns the session of the processes that were built from m in n, which are still frozen.
func (f *procFiles) adopt(ctx context.Context, n *sandbox.Sandbox, built *restart.Pod, m *image.Manifest) (*engine.Session, error) {
	f.init, f.asker = n.PID(), n
	s, err := f.newSession(kernel.New(nil), built.Processes.PIDs()[m.Ranks[0]], Outsiders{}, nil, 0)
	if err != nil {
		return nil, errors.Join(err, built.Close())
	}
	notes, err := s.Restore(ctx, built, m)
	f.notes = append(f.notes, notes...)
	findings := slices.Concat(f.program.Findings, job.Findings(f.policy, f.notes))
	if err = errors.Join(err, f.restored(ctx), f.program.Log.add(findings)); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Release lets restored processes go on, and returns when their callbacks have run. failed lists those that have
// failed, for the user.
func Release(ctx context.Context, s *engine.Session) (failed []string, err error) {
	ctx, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	if _, err := s.Release(ctx, false); err != nil {
		return nil, err
	}
	return s.Callbacks().Await(ctx), nil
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
