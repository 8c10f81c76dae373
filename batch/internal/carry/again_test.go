package carry

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/machine"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/test/faketime"
)

// queue is a batch system that runs a job as often as it is asked to.
type queue struct {
	site
	run int
}

func (q *queue) Job(context.Context) (system.Job, error) {
	return system.Job{ID: "7", Run: fmt.Sprint(q.run)}, nil
}

// cluster is a program on several nodes.
type cluster struct {
	actor
	begun  func(*cluster) // nil: it runs
	refuse error          // to restart it
	notes  []job.Note     // of a restart
	starts int

	system  *queue // of the run
	signals chan os.Signal
	left    bool      // its nodes have a newer checkpoint than the stored one
	from    job.Epoch // of the last restart
	cancel  bool      // the job is cancelled while its nodes boot for a restart
	files   journal.Config
	to      *os.File // output; nil for none
	between func()   // runs; may be nil
	earlier int      // runs of the job before these
	status  unix.WaitStatus
}

func (c *cluster) Start(context.Context, job.Program, Around) (Program, error) {
	c.starts++
	c.begun(c)
	return c, nil
}

func (c *cluster) Restart(ctx context.Context, _ *image.JobDir, e job.Epoch, _ Around) (Program, []job.Note, error) {
	if c.from = e; c.cancel {
		c.system.set(func() { c.system.outlook.Fate = system.Cancelled })
		c.signals <- unix.SIGTERM
		<-ctx.Done()
		return nil, nil, ctx.Err()
	}
	c.begun(c)
	return c, c.notes, c.refuse
}

func (c *cluster) Checkpoint(ctx context.Context, images *image.JobDir, last bool, h Hooks) (Saved, error) {
	own, err := image.OpenJob(images.Path(), ledger.ImageJob)
	if err != nil {
		return Saved{}, err
	}
	defer func() { _ = own.Close() }()
	s, err := c.actor.Checkpoint(ctx, own, last, h)
	s.Files = c.files
	return s, err
}

// Remains implements Remains.
func (c *cluster) Remains(ctx context.Context, images *image.JobDir, _ string) (Saved, error) {
	if !c.left {
		return Saved{}, errors.New("nothing is left")
	}
	return c.Checkpoint(ctx, images, false, Hooks{
		Standing: func(string) error { return nil },
		Written:  func(job.Epoch, int64) error { return nil },
	})
}

// runs carries the program through runs of its job until that is not run again.
func (c *cluster) runs(t *testing.T, dir string) (runs int, err error) {
	t.Helper()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	c.end, c.heard = make(chan unix.WaitStatus, 2), make(chan unix.Signal, 2)
	if c.to == nil {
		c.to = null
	}
	for err = system.ErrSaved; errors.Is(err, system.ErrSaved) && runs < 20; {
		if runs++; runs > 1 && c.between != nil {
			c.between()
		}
		q := &queue{site{began: time.Now(), outlook: system.Outlook{Left: 10 * time.Hour}}, c.earlier + runs}
		c.system, c.signals = q, make(chan os.Signal, 1)
		c.status, err = Run(t.Context(), Config{
			System: q, Engine: c, Cluster: true, Dir: dir, Name: "a", Program: job.Program{Argv: []string{"x"}},
			Stdio: streams.Stdio{null, c.to, null}, Interval: 10 * time.Minute, Signals: c.signals, Say: func(text string) { t.Log(text) },
		})
		if errors.Is(err, system.ErrSaved) != (q.requeues == 1) {
			t.Errorf("run %d: %v, requeued %d times", runs, err, q.requeues)
		}
	}
	return runs, err
}

// TestRunsInVain: a stored program that cannot go on, or always ends as before, has its job run
// again some times, and what is stored stays.
func TestRunsInVain(t *testing.T) {
	errPort := errors.New("a port is in use")
	for name, refuse := range map[string]error{"loses its nodes": nil, "is not restarted": errPort} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			faketime.Test(t, func(t *testing.T) {
				c := &cluster{refuse: refuse}
				c.begun = func(c *cluster) {
					after := time.Second
					if c.starts == 1 {
						after = 2 * machine.FirstAfter
						c.starts++
					} else if refuse != nil {
						return
					}
					time.AfterFunc(after, func() { c.end <- nodesLost })
				}
				runs, err := c.runs(t, dir)
				if runs < 3 || runs > 7 || err == nil || refuse != nil && !errors.Is(err, refuse) {
					t.Errorf("%d runs, %v", runs, err)
				}
			})
			if all, err := ledger.List(dir); err != nil || len(all) != 1 || all[0].State != ledger.StateWaits || all[0].Epoch == 0 {
				t.Errorf("%+v, %v", all, err)
			}
		})
	}
}

// TestNodesInUse: another program that runs is not ended because this one finds no room beside it.
func TestNodesInUse(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{refuse: errors.New("a port is in use")}
		c.begun = func(c *cluster) {
			if c.system.run == 1 {
				time.AfterFunc(2*machine.FirstAfter, func() { c.end <- nodesLost })
				return
			}
			l, err := ledger.Open(t.Context(), dir, system.Job{ID: "7", Run: fmt.Sprint(c.system.run)})
			if err != nil {
				t.Fatal(err)
			}
			other, err := l.Claim(t.Context(), "b", command("b"), "", nobody)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { closeStep(t, other) })
		}
		if runs, err := c.runs(t, dir); runs != 2 || !errors.Is(err, c.refuse) {
			t.Errorf("%d runs, %v", runs, err)
		}
	})
}

// TestCancelledBeforeItGoesOn: nothing stays stored of a job that is cancelled while the nodes boot.
func TestCancelledBeforeItGoesOn(t *testing.T) {
	dir, work := t.TempDir(), filepath.Join(t.TempDir(), "work")
	if err := os.Mkdir(work, 0o700); err != nil {
		t.Fatal(err)
	}
	files := journal.Config{Dirs: []string{work}, Key: "k"}
	write(t, files)
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{cancel: true, files: files, begun: func(c *cluster) {
			time.AfterFunc(2*machine.FirstAfter, func() { c.end <- nodesLost })
		}}
		if runs, err := c.runs(t, dir); runs != 2 || err != nil {
			t.Errorf("%d runs, %v", runs, err)
		}
	})
	if all, err := ledger.List(dir); err != nil || len(all) > 0 || journals(t, work) > 0 {
		t.Errorf("%+v, %v, %d journals", all, err, journals(t, work))
	}
}

// TestSameFailure: what keeps a program from being checkpointed is said once.
func TestSameFailure(t *testing.T) {
	said := 0
	step := &ledger.Step{Dir: t.TempDir(), Record: ledger.Record{Runs: []ledger.Run{{}}}}
	s := &saver{carrier: &carrier{step: step, Config: Config{Say: func(string) { said++ }}}}
	for e := range 3 {
		s.record(saved{err: fmt.Errorf("epoch %d: no room", e)})
	}
	if said != 1 {
		t.Errorf("said %d times", said)
	}
}

// TestAnewAfterAnEarlierCluster: a run that ended before its first checkpoint leaves nothing that
// would keep the next one from storing its own.
func TestAnewAfterAnEarlierCluster(t *testing.T) {
	images := filepath.Join(t.TempDir(), "7", "a", ledger.ClusterName)
	if err := os.MkdirAll(filepath.Join(images, "1"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(images, "job"), []byte("another\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{begun: func(c *cluster) {
			if left, err := os.ReadDir(images); err != nil || len(left) > 0 {
				t.Errorf("%v, %v", left, err)
			}
			c.end <- 0
		}}
		if runs, err := c.runs(t, filepath.Dir(filepath.Dir(filepath.Dir(images)))); runs != 1 || err != nil {
			t.Errorf("%d runs, %v", runs, err)
		}
	})
}

// TestRemains: the next run of a program that lost its nodes goes on from the newest checkpoint
// that these have left.
func TestRemains(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{left: true}
		c.begun = func(c *cluster) {
			if c.from != 0 {
				c.end <- 0
				return
			}
			time.AfterFunc(2*machine.FirstAfter, func() { c.end <- nodesLost })
		}
		if runs, err := c.runs(t, dir); runs != 2 || err != nil || c.from != 2 {
			t.Errorf("%d runs, the last from %d: %v", runs, c.from, err)
		}
	})
}

// A recovery that is refused for a changed input ends the job, and its newest checkpoint outlives the cluster.
func TestRemainsOfARefusedRecovery(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{left: true}
		c.begun = func(c *cluster) { time.AfterFunc(2*machine.FirstAfter, func() { c.end <- recoveryRefused }) }
		if runs, err := c.runs(t, dir); runs != 1 || !errors.Is(err, job.ErrConflict) {
			t.Fatalf("%d runs: %v", runs, err)
		}
		c.begun = func(c *cluster) { c.end <- 0 }
		c.earlier = 1
		if _, err := c.runs(t, dir); err != nil || c.from != 2 {
			t.Errorf("resumed from %d: %v", c.from, err)
		}
	})
}

// lostScript is what the script of a program left that runs on without it.
type lostScript struct {
	actor
	step   string
	stored job.Epoch // with the script
}

func loseScript(t *testing.T) *lostScript {
	t.Helper()
	l := &lostScript{actor: actor{end: make(chan unix.WaitStatus, 1)}, step: t.TempDir()}
	images, err := image.OpenJob(l.step, ledger.ImageJob)
	if err != nil {
		t.Fatal(err)
	}
	first, err := l.store(t.Context(), images)
	l.stored = first.Epoch
	s := &ledger.Step{Dir: l.step, Record: ledger.Record{Marks: map[job.Epoch]ledger.Mark{first.Epoch: {Printed: "0.1:7"}}}}
	if err = errors.Join(err, images.Close(), s.Save()); err != nil {
		t.Fatal(err)
	}
	return l
}

// store leaves as much as a cluster does: the new epoch, and the one before.
func (l *lostScript) store(ctx context.Context, images *image.JobDir) (Saved, error) {
	before, err := images.Epochs()
	if err != nil {
		return Saved{}, err
	}
	s, err := l.Checkpoint(ctx, images, false, Hooks{Standing: func(string) error { return nil }, Written: func(job.Epoch, int64) error { return nil }})
	for i := range len(before) - 1 {
		err = errors.Join(err, images.Remove(before[i].Epoch))
	}
	return s, err
}

// TestOfNoUse: checkpoints that the next run could not go on from do not take the place of one that
// it can.
func TestOfNoUse(t *testing.T) {
	l, errPrinted := loseScript(t), errors.New("too much was printed since")
	for range 3 {
		if err := Adopt(t.Context(), l.step, func(ctx context.Context, images *image.JobDir, _ string) (Saved, error) {
			s, err := l.store(ctx, images)
			return s, errors.Join(err, errPrinted)
		}); !errors.Is(err, errPrinted) {
			t.Error(err)
		}
	}
	s, err := ledger.ReadStep(l.step)
	if err != nil {
		t.Fatal(err)
	}
	if left, err := s.Newest(); err != nil || len(left) != 1 || left[0] != l.stored {
		t.Errorf("%v is left, want %d: %v", left, l.stored, err)
	}
}

// TestNeverStored: who goes on for a script hears that the program cannot be stored.
func TestNeverStored(t *testing.T) {
	if err := Adopt(t.Context(), t.TempDir(), nil); !errors.Is(err, errNotBefore) {
		t.Error(err)
	}
}

// TestEndedWithoutItsScript: the next run prints what a program printed after its script was lost,
// and ends as it did, but does not run it.
func TestEndedWithoutItsScript(t *testing.T) {
	dir, out := t.TempDir(), filepath.Join(t.TempDir(), "out")
	to, err := os.Create(out)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = to.Close() }()
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{to: to}
		c.begun = func(c *cluster) {
			if c.starts+int(c.from) > 1 {
				t.Error("it is run again")
			}
			if _, err := to.WriteString("before\n"); err != nil {
				t.Error(err)
			}
			time.AfterFunc(2*machine.FirstAfter, func() {
				_, _ = to.WriteString("lost")
				c.end <- nodesLost
			})
		}
		c.between = func() {
			steps, err := ledger.List(dir)
			if err != nil || len(steps) != 1 {
				t.Fatal(steps, err)
			}
			if err := ledger.EndAlone(steps[0].Dir, 3<<8, func(_ string, out, _ *os.File) error {
				_, err := out.WriteString("after\n")
				return err
			}); err != nil {
				t.Error(err)
			}
		}
		if runs, err := c.runs(t, dir); runs != 2 || err != nil || c.status != 3<<8 {
			t.Errorf("%d runs, status %x: %v", runs, c.status, err)
		}
	})
	if text, err := os.ReadFile(out); err != nil || string(text) != "before\nafter\n" {
		t.Errorf("%q, %v", text, err)
	}
}
