package solo

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/socket"
)

// seeding is a namespace as a restart.Init.
type seeding struct {
	*sandbox.Sandbox
	seeds []int // by their pids inside
}

// Start implements restart.Init.
func (n *seeding) Start(ctx context.Context, s pid1.Spec, files ...*os.File) (pid1.Process, error) {
	p, err := n.Sandbox.Start(ctx, s, files...)
	if err == nil {
		n.seeds = append(n.seeds, p.Inner)
	}
	return p, err
}

// reset prepares another attempt, whose processes get the same pids. The seeds are the last to end.
func (n *seeding) reset(ctx context.Context) error {
	ctx, cancel := progress.WithTimeout(ctx, opLimit)
	defer cancel()
	for _, pid := range n.seeds {
		if _, err := n.Wait(ctx, pid); err != nil {
			return err
		}
	}
	n.seeds = nil
	n.Forget()
	return nil
}

// rebuilder builds the processes of an image in a namespace.
type rebuilder struct {
	in  *seeding
	img *image.Reader
	cfg migrate.Config
}

func newRebuilder(sys *kernel.Sys, n *sandbox.Sandbox, img *image.Reader, cfg migrate.Config, extra *Extras) (*rebuilder, error) {
	cfg.Sys, cfg.Log, cfg.Sources = sys, logTo(), outside{extra}
	usable, err := cpus.Usable()
	if err != nil {
		return nil, err
	}
	moveThreads(img.Manifest(), usable)
	return &rebuilder{in: &seeding{Sandbox: n}, img: img, cfg: cfg}, nil
}

// Rebuild restores the image with a seed in n. cfg says what becomes of files and their locks.
func Rebuild(ctx context.Context, sys *kernel.Sys, n *sandbox.Sandbox, img *image.Reader, cfg migrate.Config, extra *Extras) (*restart.Pod, error) {
	b, err := newRebuilder(sys, n, img, cfg, extra)
	if err != nil {
		return nil, err
	}
	return b.build(ctx)
}

// rebuildWith is Rebuild for processes whose files are restored, too. A damaged image must not cost the
// files their newest state, so they come after all of it is read.
func rebuildWith(ctx context.Context, n *sandbox.Sandbox, img *image.Reader, way *procFiles, extra *Extras) (*restart.Pod, error) {
	how := migrate.Config{Files: way.policy, Undone: way.Undone, Guard: way.Guard, OnConflict: way.choice, Exempt: way.Files.Exempt, Verified: true}
	how.Logs = []int{extra.standard(1), extra.standard(2)}
	b, err := newRebuilder(kernel.New(nil), n, img, how, extra)
	if err != nil {
		return nil, err
	}
	covered := func(path string) bool { return job.Within(path, way.Files.Dirs) }
	return b.buildAround(ctx, covered, func() error {
		if err := way.CheckInputs(ctx, img.Manifest(), way.policy, way.choice); err != nil {
			return err
		}
		return way.rollBack(ctx)
	})
}

// limit bounds one attempt.
func (b *rebuilder) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return progress.WithTimeout(ctx, opLimit+b.cfg.AwaitLocks+socket.PortLimit)
}

func (b *rebuilder) connect(ctx context.Context, r *restart.Pod) error {
	return r.Connect(ctx, socket.NewTree(b.cfg.Sys, logTo()), b.img.Manifest(), 0)
}

// build makes the processes, once their files are as they were.
func (b *rebuilder) build(ctx context.Context) (*restart.Pod, error) {
	ctx, cancel := b.limit(ctx)
	defer cancel()
	r := &restart.Pod{}
	err := b.connect(ctx, r)
	if err == nil {
		err = r.Build(ctx, b.in, b.img, b.cfg)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// aheadMost is how long processes wait for their files before they are built anew: their clocks run meanwhile,
// and so does the limit of the attempt.
const aheadMost = 2 * time.Second

// buildAround makes the processes, and calls restoreFiles when the whole image has been checked. Where they can be
// built ahead of their files, loading their memory is that check, and the image is read once.
func (b *rebuilder) buildAround(ctx context.Context, covered func(path string) bool, restoreFiles func() error) (*restart.Pod, error) {
	var tried bool
	var failed error // of check or restoreFiles, which a second attempt does not cure
	files := func(check func(context.Context, int) error) error {
		if !tried {
			if tried, failed = true, check(ctx, image.Workers()); failed == nil {
				failed = restoreFiles()
			}
		}
		return failed
	}
	b.img.ReadOnce()
	r, cfg := &restart.Pod{}, b.cfg
	attempt, cancel := b.limit(ctx)
	defer cancel()
	cfg.Ahead = &migrate.Ahead{Covered: covered, Await: func(attempt context.Context) error {
		begin := time.Now()
		if err := files(b.img.VerifyRest); err != nil {
			return err
		}
		if time.Since(begin) > aheadMost {
			return errors.New("the files took too long")
		}
		return b.connect(attempt, r)
	}}
	err := r.Build(attempt, b.in, b.img, cfg)
	if err == nil {
		return r, nil
	}
	left := r.Close()
	switch {
	case failed != nil:
		return nil, errors.Join(failed, left)
	case left != nil || !errors.Is(err, migrate.ErrAhead):
		return nil, errors.Join(err, left)
	}
	if err := b.in.reset(ctx); err != nil {
		return nil, err
	}
	b.img.ReadAgain()
	if err := files(b.img.Verify); err != nil {
		return nil, err
	}
	return b.build(ctx)
}
