package carry

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// site is a batch system that a test plays.
type site struct {
	began    time.Time
	mu       sync.Mutex
	outlook  system.Outlook // Left at the begin
	silent   bool           // does not answer
	refuses  bool           // to run jobs again
	requeues int
}

var (
	errSilent  = errors.New("no answer")
	errRefused = errors.New("not allowed")
)

func (s *site) set(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *site) answer() (system.Outlook, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silent {
		return system.Outlook{}, errSilent
	}
	o := s.outlook
	o.Left -= time.Since(s.began)
	return o, nil
}

func (s *site) Home() string { return "" }

func (s *site) Job(context.Context) (system.Job, error) {
	_, err := s.answer()
	return system.Job{ID: "7", Run: "1"}, err
}
func (s *site) Prepare(context.Context) error                   { return nil }
func (s *site) Outlook(context.Context) (system.Outlook, error) { return s.answer() }
func (s *site) Warns(unix.Signal) bool                          { return false }
func (s *site) Query(context.Context, system.Identity) (system.Status, error) {
	return system.Status{}, nil
}

func (s *site) Resuming(context.Context, system.Kind, string) ([]system.Identity, error) {
	return nil, nil
}

func (s *site) Requeue(context.Context, bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silent {
		return errSilent
	}
	if s.outlook.Fate == system.Cancelled {
		return system.ErrCancelled
	}
	if s.refuses {
		return errRefused
	}
	s.requeues++
	s.outlook.Fate = system.Returning
	return nil
}

// nodesLost has an actor end with ErrLost.
const nodesLost = unix.WaitStatus(1 << 31)

// recoveryRefused has an actor end with job.ErrConflict.
const recoveryRefused = nodesLost + 1

// actor is a program, and the engine that starts it.
type actor struct {
	handles bool // ends with 0 when it hears SIGTERM
	slow    bool // its last checkpoint is done just as it is given up; its end is then told to nobody
	end     chan unix.WaitStatus
	heard   chan unix.Signal
	asks    chan struct{}
	removes atomic.Bool // the step's lock is removed during its next checkpoint, which takes a minute
}

func (a *actor) Start(context.Context, job.Program, Around) (Program, error) { return a, nil }
func (a *actor) Check(context.Context, *image.JobDir, job.Epoch) error       { return nil }
func (a *actor) Restart(context.Context, *image.JobDir, job.Epoch, Around) (Program, []job.Note, error) {
	return a, nil, nil
}

func (a *actor) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h Hooks) (Saved, error) {
	e, err := images.Next()
	if err == nil && a.removes.Swap(false) {
		err = os.Remove(filepath.Join(images.Path(), "lock"))
		time.Sleep(time.Minute)
	}
	if err == nil {
		err = h.Standing("")
	}
	if err == nil {
		err = h.Written(e, 1)
	}
	pods := map[job.PodIndex]string{0: "x"}
	if err == nil {
		err = os.MkdirAll(filepath.Join(images.Path(), fmt.Sprint(e), "pod0"), 0o700)
	}
	if err == nil {
		err = images.MarkCommitted(image.Commit{Job: ledger.ImageJob, Epoch: e, Pods: pods, SetDigest: image.SetDigest(pods)})
	}
	if last && a.slow {
		<-ctx.Done()
	} else if err == nil && last {
		a.end <- unix.WaitStatus(unix.SIGKILL)
	}
	return Saved{Epoch: e, Took: time.Second}, err
}

func (a *actor) Signal(s unix.Signal) error {
	a.heard <- s
	if a.slow {
		return nil // as to a zombie
	}
	if a.handles {
		a.end <- 0
	} else {
		a.end <- unix.WaitStatus(s)
	}
	return nil
}
func (a *actor) Asks() <-chan struct{}             { return a.asks }
func (a *actor) Catches(unix.Signal) (bool, error) { return a.handles, nil }
func (a *actor) Wait(ctx context.Context) (unix.WaitStatus, error) {
	select {
	case s := <-a.end:
		switch s {
		case nodesLost:
			return 0, ErrLost
		case recoveryRefused:
			return 0, job.ErrConflict
		}
		return s, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
func (a *actor) Close() error { return nil }

// TestEnds plays how runs and programs end, in virtual time. The program has a
// checkpoint by then, but where the case says otherwise.
func TestEnds(t *testing.T) {
	const exit3 = unix.WaitStatus(3 << 8)
	running := system.Outlook{Left: 10 * time.Hour, Grace: 30 * time.Second}
	for _, c := range []struct {
		name     string
		handles  bool
		fresh    bool // no checkpoint yet
		play     func(s *site, a *actor, signals chan<- os.Signal)
		status   unix.WaitStatus
		err      error // nil for the program's own end
		requeues int
		left     ledger.State // of the program, for another run; "" when nothing is left
	}{
		{name: "its own end", play: func(_ *site, a *actor, _ chan<- os.Signal) { a.end <- exit3 }, status: exit3, left: ledger.StateEnded},
		{name: "files are removed during a checkpoint", play: func(_ *site, a *actor, _ chan<- os.Signal) {
			a.removes.Store(true)
			time.Sleep(time.Hour)
			a.end <- exit3
		}, status: exit3, left: ledger.StateEnded},
		{name: "time limit", play: func(*site, *actor, chan<- os.Signal) {}, err: system.ErrSaved, requeues: 1, left: ledger.StateWaits},
		{name: "preempted", play: func(s *site, _ *actor, signals chan<- os.Signal) {
			s.set(func() { s.outlook.Fate, s.outlook.Left = system.Ending, 0 })
			signals <- unix.SIGTERM
		}, err: system.ErrSaved, requeues: 1, left: ledger.StateWaits},
		{name: "preempted, and nobody answers", handles: true, play: func(s *site, _ *actor, signals chan<- os.Signal) {
			s.set(func() { s.silent = true })
			signals <- unix.SIGTERM
			time.Sleep(5 * time.Minute)
			s.set(func() { s.silent = false })
		}, err: system.ErrSaved, requeues: 1, left: ledger.StateWaits},
		{name: "ends while nobody answers", play: func(s *site, a *actor, _ chan<- os.Signal) {
			s.set(func() { s.silent = true })
			a.end <- exit3
			time.Sleep(time.Minute)
			s.set(func() { s.silent = false })
		}, status: exit3, left: ledger.StateEnded},
		{name: "comes to its end after the warning", fresh: true, play: func(s *site, a *actor, signals chan<- os.Signal) {
			s.set(func() { s.outlook.Fate, s.outlook.Left = system.Ending, time.Minute })
			signals <- unix.SIGTERM
			time.Sleep(time.Second)
			a.end <- exit3
		}, err: system.ErrSaved, requeues: 1, left: ledger.StateEnded},
		{name: "cancelled", play: func(s *site, _ *actor, signals chan<- os.Signal) {
			s.set(func() { s.outlook.Fate = system.Cancelled })
			signals <- unix.SIGTERM
		}, status: unix.WaitStatus(unix.SIGTERM)},
		{name: "cancelled during its last checkpoint", play: func(s *site, a *actor, signals chan<- os.Signal) {
			s.set(func() {
				s.outlook.Fate, s.outlook.Left, a.slow = system.Ending, time.Since(s.began)+machine.Reserve, true
			})
			signals <- unix.SIGTERM
			time.Sleep(time.Second)
			s.set(func() { s.outlook.Fate = system.Cancelled })
			signals <- unix.SIGTERM
		}, status: unix.WaitStatus(unix.SIGTERM)},
		{name: "cancelled once it is stored", play: func(s *site, _ *actor, signals chan<- os.Signal) {
			s.set(func() { s.outlook.Fate, s.outlook.Left, s.refuses = system.Ending, 0, true })
			signals <- unix.SIGTERM
			time.Sleep(time.Minute)
			s.set(func() { s.outlook.Fate, s.refuses = system.Cancelled, false })
		}, status: unix.WaitStatus(unix.SIGTERM)},
		{name: "this program alone is ended", play: func(_ *site, _ *actor, signals chan<- os.Signal) {
			signals <- unix.SIGTERM
		}, status: unix.WaitStatus(unix.SIGTERM), left: ledger.StateWaits},
		{name: "killed for lack of memory", play: func(_ *site, a *actor, _ chan<- os.Signal) {
			a.end <- unix.WaitStatus(unix.SIGKILL)
		}, status: unix.WaitStatus(unix.SIGKILL), left: ledger.StateWaits},
		{name: "its nodes are lost", play: func(_ *site, a *actor, _ chan<- os.Signal) {
			a.end <- nodesLost
		}, err: system.ErrSaved, requeues: 1, left: ledger.StateWaits},
		{name: "killed with its run before it is stored", fresh: true, play: func(s *site, a *actor, _ chan<- os.Signal) {
			s.set(func() { s.outlook.Fate, s.outlook.Left = system.Ending, 0 })
			a.end <- unix.WaitStatus(unix.SIGKILL)
		}, err: errEarly, left: ledger.StateWaits},
		{name: "the script ends it", play: func(_ *site, _ *actor, signals chan<- os.Signal) {
			signals <- call.Passed(unix.SIGTERM)
		}, status: unix.WaitStatus(unix.SIGTERM), left: ledger.StateEnded},
		{name: "it handles what ends it alone", handles: true, play: func(_ *site, _ *actor, signals chan<- os.Signal) {
			signals <- unix.SIGTERM
		}, left: ledger.StateEnded},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir, temp := t.TempDir(), t.TempDir()
			out, err := os.Create(filepath.Join(t.TempDir(), "out"))
			if err != nil {
				t.Fatal(err)
			}
			null, err := os.Open(os.DevNull)
			if err != nil {
				t.Fatal(err)
			}
			faketime.Test(t, func(t *testing.T) {
				s := &site{began: time.Now(), outlook: running}
				a := &actor{handles: c.handles, end: make(chan unix.WaitStatus, 2), heard: make(chan unix.Signal, 2)}
				signals := make(chan os.Signal, 2)
				var played sync.WaitGroup
				played.Go(func() {
					time.Sleep(time.Second)
					if !c.fresh {
						time.Sleep(2 * machine.FirstAfter)
					}
					c.play(s, a, signals)
				})
				var said []string
				status, err := Run(t.Context(), Config{
					System: s, Engine: a, Dir: filepath.Join(dir, "lam"), Program: job.Program{Argv: []string{"x"}, Dir: temp, Env: []string{"TMPDIR=" + temp}},
					Stdio: streams.Stdio{null, out, out}, Interval: 10 * time.Minute, Signals: signals, Say: func(text string) { said = append(said, text) },
				})
				played.Wait()
				if status != c.status || !errors.Is(err, c.err) || c.err == nil && err != nil || s.requeues != c.requeues {
					t.Errorf("%#x %v, requeued %d times; want %#x %v %d", status, err, s.requeues, c.status, c.err, c.requeues)
				}
				left := ledger.State("")
				steps, err := ledger.List(filepath.Join(dir, "lam"))
				if len(steps) > 0 {
					left = steps[0].State
				}
				if err != nil || left != c.left {
					t.Errorf("%q %v is left, want %q", left, err, c.left)
				}
				if files, err := os.ReadDir(temp); err != nil || len(files) > 0 {
					t.Errorf("temporary files stay on the node: %v %v", files, err)
				}
				if t.Failed() {
					t.Log(said)
				}
			})
		})
	}
}
