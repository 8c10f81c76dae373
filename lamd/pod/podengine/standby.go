package podengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/oom"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/anonmem"
)

// Standby is the memory that a pod holds ahead of a recovery or a move. Safe for concurrent use: one method
// runs at a time.
type Standby struct {
	images *image.JobDir
	pod    job.PodIndex
	free   func() (left, size int64, err error)

	turn   chan struct{} // capacity 1; held while procs and digest are used
	procs  restart.Standby
	digest string // see podapi.Standby

	lent  atomic.Bool  // a restore uses procs
	needs atomic.Int64 // the memory is given up when less than this is left to others; 0 while there is none

	mu       sync.Mutex // guards below
	called   bool
	cancel   context.CancelFunc // of the work under way
	carrying bool               // that work depends on another node
	done     chan struct{}      // closed at its end
	state    podapi.Standby
}

// errCalled refuses work for a standby that has become the pod of a recovery.
var errCalled = errors.New("the pod is no longer on standby")

func newStandby(cfg *Config, images *image.JobDir) *Standby {
	return &Standby{
		images: images, pod: cfg.Pod.Placement.Pod, turn: make(chan struct{}, 1),
		free:  pause.PollMemory(cfg.Pod.Polled),
		procs: restart.Standby{Init: cfg.Processes, Log: cfg.Log}, called: !cfg.Pod.Standby, cancel: func() {},
	}
}

// Standby returns what the pod holds ahead.
func (e *Engine) Standby() *Standby { return e.standby }

// inTurn runs fn when no other work is under way.
func (s *Standby) inTurn(ctx context.Context, fn func() error) error {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-s.turn }()
	return fn()
}

// work changes the memory, unless the pod was called.
func (s *Standby) work(ctx context.Context, carrying bool, fn func(context.Context) error) error {
	return s.inTurn(ctx, func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		s.mu.Lock()
		if s.called {
			s.mu.Unlock()
			return errCalled
		}
		s.cancel, s.carrying, s.done = cancel, carrying, make(chan struct{})
		s.mu.Unlock()
		s.digest = ""
		defer func() {
			v, have, lack := s.procs.Version()
			s.mu.Lock()
			defer s.mu.Unlock()
			s.state = podapi.Standby{Version: string(v), Bytes: have, Lacks: lack, Digest: s.digest}
			close(s.done)
		}()
		return fn(ctx)
	})
}

// Call ends the standby: a recovery wants the pod. An image that is being read is read to its end.
func (s *Standby) Call() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.called = true; s.carrying {
		s.cancel()
	}
}

// State returns what is held after the work under way, until a restore has used it.
func (s *Standby) State(ctx context.Context) (podapi.Standby, error) {
	s.mu.Lock()
	done := s.done
	s.mu.Unlock()
	if done != nil && !wait.For(ctx, done) {
		return podapi.Standby{}, context.Cause(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state, nil
}

// Follow takes the memory of an image, into half of the memory that is free at most.
//
// Expected errors: those of restart.Standby.Follow.
func (s *Standby) Follow(ctx context.Context, f podapi.Follow) error {
	return s.work(ctx, false, func(ctx context.Context) error {
		left, _, err := s.free()
		if err = cmp.Or(err, oom.CheckGroup(os.DirFS("/"))); err != nil {
			return err
		}
		r, err := s.images.Open(f.Epoch, s.pod)
		if err != nil {
			return err
		}
		w := r.Written()
		if w.Digest != f.Digest {
			return errors.Join(fmt.Errorf("%w: digest %s, want %s", image.ErrCorrupt, w.Digest, f.Digest), r.Close())
		}
		r.ReadOnce()
		limit := (left + s.procs.Resident()) / 2
		s.needs.Store(min(limit, w.Size())/2 + 1) // more than a job's copies leave, so that this goes first
		if err := s.procs.Follow(ctx, r, limit); err != nil {
			return err
		}
		if _, _, lack := s.procs.Version(); lack == 0 {
			s.digest = f.Digest
		}
		return nil
	})
}

// Advance turns the memory towards the outline of a pod that moves here, and returns what Store has to bring.
//
// Expected errors: those of restart.Standby.Advance; one that says that there is no room.
func (s *Standby) Advance(ctx context.Context, o *anonmem.Outline) (want anonmem.Want, err error) {
	err = s.work(ctx, false, func(ctx context.Context) error {
		left, _, err := s.free()
		if err != nil {
			return err
		}
		if have := s.procs.Resident(); o.Present.Bytes() > left+have {
			return fmt.Errorf("the ranks have %d MB of memory, and the node has room for %d MB", o.Present.Bytes()>>20, (left+have)>>20)
		}
		s.needs.Store(1)
		want.Version = o.Version
		want.Pages, err = s.procs.Advance(ctx, o)
		want.Warm = o.Present.Bytes()-s.procs.Resident() <= want.Pages.Bytes()/10
		return err
	})
	return want, err
}

// Store takes the pages that Advance asked for, of version v, from conn, which it closes if it is interrupted.
//
// Expected errors: those of restart.Standby.Receive.
func (s *Standby) Store(ctx context.Context, v anonmem.Version, conn io.ReadCloser) error {
	return s.work(ctx, true, func(ctx context.Context) error {
		if now, _, _ := s.procs.Version(); now != v { // a transfer that was given up, and is late
			return errors.New("the pages are those of an earlier outline")
		}
		defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // that ends the read
		return s.procs.Receive(ctx, conn)
	})
}

// roomEvery is how often a standby looks whether others need its memory.
const roomEvery = 100 * time.Millisecond

// Watch gives the memory up when the node runs short of it, until the pod is called or ctx ends.
func (s *Standby) Watch(ctx context.Context) {
	for range wait.Ticks(ctx, roomEvery) {
		s.mu.Lock()
		called := s.called
		s.mu.Unlock()
		if called {
			return
		}
		s.relieve(ctx)
	}
}

func (s *Standby) relieve(ctx context.Context) {
	needs := s.needs.Load()
	if needs == 0 {
		return
	}
	if left, _, err := s.free(); err != nil || left >= needs {
		return
	}
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	err := s.work(ctx, false, func(ctx context.Context) error {
		s.needs.Store(0)
		return s.procs.Empty(ctx)
	})
	s.procs.Log.Info().AnErr("failure", err).Msg("the standby gives up its memory, as the node is short of it")
}

// lend runs build with the standby, whose memory is that of the epoch or gone. A hollow image cannot bring it there.
func (s *Standby) lend(ctx context.Context, epoch job.Epoch, hollow bool, build func(*restart.Standby) error) error {
	err := s.inTurn(ctx, func() (err error) {
		if v, _, _ := s.procs.Version(); v != "" && !hollow {
			err = s.complete(ctx, epoch)
		}
		s.lent.Store(err == nil)
		return err
	})
	if err != nil {
		return err
	}
	defer s.lent.Store(false)
	err = build(&s.procs) // not in turn: it may wait for long, and the end of the pod must not
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = podapi.Standby{} // a later recovery has the image checked
	return err
}

// complete brings all of the memory to an epoch, or else gives it up.
func (s *Standby) complete(ctx context.Context, epoch job.Epoch) error {
	r, err := s.images.Open(epoch, s.pod)
	if err == nil {
		err = s.procs.Follow(ctx, r, math.MaxInt64)
	}
	if err == nil {
		return nil
	}
	s.procs.Log.Info().Err(err).Msg("the memory on standby is of no use")
	return s.procs.Empty(ctx)
}

// close ends the work under way, and the processes unless a restore has them.
func (s *Standby) close() error {
	s.mu.Lock()
	s.called = true
	s.cancel()
	s.mu.Unlock()
	return s.inTurn(context.Background(), func() error {
		if s.lent.Load() {
			return nil
		}
		return s.procs.Close()
	})
}
