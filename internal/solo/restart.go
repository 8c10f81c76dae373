package solo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/nsinit"
	"github.com/lampause/lampause/internal/pid1"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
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
	way, err := filesAgain(ctx, img.Manifest().PMI, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, way.Close()) }()
	c := &way.program
	n, none, err := c.start(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close()); c.end() }()
	begin := time.Now()
	built, err := rebuildWith(ctx, n, img, way, extra)
	if err != nil {
		return err
	}
	if none != nil {
		way.notes = append(way.notes, job.Note{Kind: job.NoteInfo, Text: c.unseen(none)})
	}
	defer func() { err = errors.Join(err, built.Close()) }()
	m := img.Manifest()
	root := m.Ranks[0]
	r := &Restart{PID: built.PIDs()[root], Epoch: m.Epoch, Bytes: built.Bytes, Notes: slices.Concat(job.Texts(way.notes), built.sockets.Notes), TimesMS: map[string]float64{}}
	for name, d := range built.Times {
		r.TimesMS[name] = float64(d.Microseconds()) / 1000
	}
	back, resized := terminal(m)
	defer back()
	front := foregroundOf(m, built.PIDs(), root)
	defer foreground(front)() // before any process can read from the terminal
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
type Rebuilt struct {
	*migrate.Restored
	sockets  *stream.Restored
	released bool // set even if the release failed part-way
}

// Release resumes connections and processes, and returns when the callbacks have run. notes lists their
// failures, for the user.
func (r *Rebuilt) Release(ctx context.Context) (notes []string, err error) {
	limit, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	part, err := tellRestored(limit, slices.Collect(maps.Values(r.PIDs())), wishes.Restarted)
	if err != nil {
		return nil, err
	}
	if err = r.sockets.Release(limit); err == nil {
		err = r.sockets.Close()
	}
	if err == nil {
		r.released = true
		err = r.Restored.Release(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, part.Close())
	}
	return part.end(limit, false), nil
}

// Close closes our duplicates of the sockets, and kills processes that were not released: their
// namespace cannot end as long as we trace them. It may be called again.
func (r *Rebuilt) Close() error {
	err := r.sockets.Close()
	if !r.released {
		err = errors.Join(err, r.Kill())
	}
	return err
}

// rebuildWith is Rebuild for processes whose files are restored first.
func rebuildWith(ctx context.Context, n *nsinit.Namespace, img *image.Reader, way *procFiles, extra *Extras) (*Rebuilt, error) {
	if way.Plays() { // a damaged image must not cost the files their newest state
		if err := img.Verify(ctx, Workers); err != nil {
			return nil, err
		}
	}
	if err := way.rollBack(ctx); err != nil {
		return nil, err
	}
	built, err := Rebuild(ctx, kernel.New(nil), n, img, migrate.Config{Files: way.policy, Undone: way.Undone}, extra)
	if err == nil {
		way.notes = append(way.notes, built.Notes...)
		findings := slices.Concat(way.program.Findings, job.Findings(way.policy, way.notes))
		if err = errors.Join(way.restored(ctx), way.program.Log.add(findings)); err != nil {
			err = errors.Join(err, built.Close())
		}
	}
	return built, err
}

// Rebuild restores the image with a seed in n. cfg says what becomes of files and their locks.
func Rebuild(ctx context.Context, sys *kernel.Sys, n *nsinit.Namespace, img *image.Reader, cfg migrate.Config, extra *Extras) (_ *Rebuilt, err error) {
	host, err := image.LocalHost()
	if err != nil {
		return nil, err
	}
	clock := img.Manifest().Clock
	note, err := n.SetClocks(ctx, pid1.Clocks{MonotonicNS: clock.MonotonicNS, BoottimeNS: clock.BoottimeNS})
	if err != nil {
		return nil, err
	}
	seed, done, err := startSeed(ctx, n, max(FirstPID, img.Manifest().LastPID()+1))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, done()) }()
	written := img.Written()
	ctx, cancel := context.WithTimeout(ctx, opLimit+job.ReadingMax(written.Size())+cfg.AwaitLocks)
	defer cancel()
	record := stream.FromDescriptions(img.Manifest().Descriptions)
	sockets, err := stream.NewTree(sys, logTo()).Restore(ctx, record, nil, 0)
	if err != nil {
		return nil, err
	}
	cfg.Sys, cfg.Log, cfg.Workers, cfg.Owner = sys, logTo(), Workers, &host
	cfg.Seeds, cfg.Sources = []int{seed}, outside{sockets, extra}
	built, err := migrate.Restore(ctx, cfg, img)
	if err != nil {
		return nil, errors.Join(err, sockets.Close())
	}
	if note != "" {
		built.Notes = append(built.Notes, job.Note{Kind: job.NoteAttribute, Text: note})
	}
	return &Rebuilt{Restored: built, sockets: sockets}, nil
}

// startSeed starts a seed; done ends it. Processes that the program starts later are numbered from pid on, so
// that none gets an id that a thread of init may have at the next restart, which could then not restore it.
func startSeed(ctx context.Context, n *nsinit.Namespace, pid int) (seed int, done func() error, err error) {
	program, err := migrate.SeedFile()
	if err != nil {
		return 0, nil, err
	}
	p, err := n.Spawn(ctx, nsinit.Spec{PID: pid, Path: migrate.SeedPath, Argv: []string{"lam-seed"}, Dir: "/"}, program)
	if err = errors.Join(err, program.Close()); err != nil {
		return 0, nil, err
	}
	return p.PID, func() error {
		return errors.Join(syscall.Kill(p.PID, syscall.SIGKILL), p.Pidfd.Close())
	}, nil
}

// outside gives our own standard streams to the processes, and the connections
// that were made for them.
type outside struct {
	sockets *stream.Restored
	extra   *Extras
}

// Descriptor implements migrate.Sources.
func (o outside) Descriptor(_ context.Context, _ int, d *image.Description) (int, error) {
	if d.TCP != nil {
		if fd, ok := o.sockets.Socket(d.TCP.Cookie); ok {
			return fd, nil
		}
	}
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
