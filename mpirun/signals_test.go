package mpirun

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/config"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// deaf is a full pipe that nobody reads. Its first writer sends signals.
type deaf struct {
	signals  chan<- os.Signal
	send     []os.Signal
	released chan struct{}
}

func (d *deaf) Write(p []byte) (int, error) {
	for _, s := range d.send {
		d.signals <- s
	}
	d.send = nil
	<-d.released
	return len(p), nil
}

// A client whose output nobody reads can be ended all the same, and the ranks
// hear of it.
func TestEndsWithoutAReader(t *testing.T) {
	f := newFakeJob(frame(0, 0, "line\n"))
	f.held = true
	f.ended.ExitCode = 137
	f.onVerb = func(v string) {
		if v == "kill" {
			close(f.finish)
		}
	}
	p, _, stderr, signals := f.start(t)
	d := &deaf{signals: signals, send: []os.Signal{syscall.SIGTERM, syscall.SIGINT}, released: make(chan struct{})}
	t.Cleanup(func() { close(d.released) })
	p.Stdout = d
	code := Main(t.Context(), p, []string{"--stdin", "none", "yes"})
	if code != 137 || !slices.Equal(f.verbs, []string{"signal 15", "kill"}) {
		t.Errorf("exit code %d, %q, %q", code, f.verbs, stderr.String())
	}
}

// Who asked once for the end of a job that has ended waits for no reader either.
func TestOnceIsEnoughWithoutAReader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		signals, ended := make(chan os.Signal, 1), make(chan struct{})
		ctx, giveUp := context.WithCancel(t.Context())
		began := time.Now()
		w := &warden{
			to: silence{}, signals: signals, note: func(string) {}, giveUp: giveUp, jobEnded: ended,
			stuck: func(limit time.Duration) bool { return time.Since(began) > 2*limit },
		}
		signals <- syscall.SIGTERM
		close(ended)
		w.run(ctx)
		if d := time.Since(began); d > 4*grace {
			t.Errorf("after %v", d)
		}
	})
}

// leaderless is a cluster in which orders are lost until a leader is there.
type leaderless struct {
	silence
	led  time.Time
	done func()
}

func (l leaderless) Do(ctx context.Context, _ job.ID, v control.Verb) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(15 * time.Second):
	}
	if v != control.Kill || time.Now().Before(l.led) {
		return errors.New("nobody leads")
	}
	l.done()
	return nil
}

// hanging is a cluster whose daemons are there and say nothing.
type hanging struct{ silence }

func (hanging) Do(context.Context, job.ID, control.Verb) error { return control.ErrNoDaemon }

// timeout(1) sends one signal, and has to end mpirun although that waits for daemons that hang.
func TestOnceIsEnoughWithoutDaemons(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		signals := make(chan os.Signal, 1)
		ctx, giveUp := context.WithTimeout(t.Context(), time.Hour)
		defer giveUp()
		w := &warden{to: hanging{}, signals: signals, note: func(string) {}, giveUp: giveUp}
		signals <- syscall.SIGTERM
		if w.run(ctx); ctx.Err() != context.Canceled {
			t.Error(ctx.Err())
		}
	})
}

// The order to end a job outlives a time without a leader, and the user hears of
// it once.
func TestKillIsRepeated(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		signals := make(chan os.Signal, 1)
		ctx, done := context.WithTimeout(t.Context(), time.Hour)
		defer done()
		var said []string
		w := &warden{to: leaderless{led: time.Now().Add(time.Minute), done: done}, signals: signals, note: func(text string) { said = append(said, text) }}
		signals <- syscall.SIGINT
		w.run(ctx)
		if ctx.Err() != context.Canceled || len(said) != 4 {
			t.Errorf("%v, told %q", ctx.Err(), said)
		}
	})
}

// A job that takes too long is ended, with the exit code that Open MPI has for that.
func TestTimeLimit(t *testing.T) {
	f := newFakeJob()
	f.held = true
	f.ended.ExitCode = 143
	f.onVerb = func(string) { close(f.finish) }
	p, _, stderr, _ := f.start(t)
	p.Environ = append(p.Environ, "MPIEXEC_TIMEOUT=1")
	if code := Main(t.Context(), p, []string{"--stdin", "none", "sh"}); code != 110 || !slices.Equal(f.verbs, []string{"signal 15"}) {
		t.Errorf("exit code %d, %q, %s", code, f.verbs, stderr.String())
	}
	p.Environ = append(p.Environ, "MPIEXEC_TIMEOUT=soon")
	if code := Main(t.Context(), p, []string{"sh"}); code != job.ExitConfig {
		t.Errorf("a limit that is no number: exit code %d", code)
	}
}

// The limit is for the job, not for who reads its output after its end.
func TestTimeLimitEndsWithTheJob(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ended := make(chan struct{})
		close(ended)
		ctx, done := context.WithTimeout(t.Context(), time.Minute)
		defer done()
		var expired atomic.Bool
		w := &warden{
			to: silence{}, note: func(text string) { t.Errorf("told %q", text) }, giveUp: func() { t.Error("given up") }, jobEnded: ended,
			stuck: func(time.Duration) bool { return true }, limit: time.Second, expired: &expired,
		}
		w.run(ctx)
		if expired.Load() {
			t.Error("out of time after its end")
		}
	})
}

// The signal that the user chose takes a checkpoint, under mpirun and under whoever takes the
// job over; all others mean what they always do.
func TestSignalTakesACheckpoint(t *testing.T) {
	const taken, refused = "lam: job 3: epoch 5 committed, 1.0MB, stall 12.0 ms\n", "lam: cannot checkpoint job 3: it stands still\n"
	for name, c := range map[string]struct {
		chosen  string
		attach  bool
		sent    syscall.Signal
		refusal string
		verb    string
		said    string
	}{
		"chosen":         {"USR1", false, syscall.SIGUSR1, "", "checkpoint", taken},
		"Ctrl-Z":         {"SIGTSTP", false, syscall.SIGTSTP, "", "checkpoint", taken},
		"refused":        {"USR2", false, syscall.SIGUSR2, "it stands still", "checkpoint", refused},
		"another one":    {"USR2", false, syscall.SIGUSR1, "", "signal 10", ""},
		"none":           {"none", false, syscall.SIGUSR1, "", "signal 10", ""},
		"not said":       {"", false, syscall.SIGUSR1, "", "signal 10", ""},
		"of an attach":   {"USR1", true, syscall.SIGUSR1, "", "checkpoint", taken},
		"none of attach": {"", true, syscall.SIGUSR2, "", "signal 12", ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFakeJob()
			f.held, f.refusal = true, c.refusal
			p, _, stderr, signals := f.start(t)
			p.Name = "lam"
			p.Environ = append(p.Environ, "LAM_CKPT_SIGNAL="+c.chosen)
			p.Presets, _ = config.LoadFiles(func(key string) string { return getenv(p.Environ, key) })
			ended := make(chan int, 1)
			if c.attach {
				f.spec.CkptSignal = c.chosen
				go func() { ended <- Attach(t.Context(), p, 3, AttachOptions{}) }()
			} else {
				go func() { ended <- Main(t.Context(), p, []string{"-q", "--stdin", "none", "sh"}) }()
			}
			signals <- c.sent
			for f.last() == "" || c.said != "" && stderr.String() == "" {
				if t.Context().Err() != nil || len(ended) > 0 {
					t.Fatal("ended before the order came")
				}
				time.Sleep(time.Millisecond)
			}
			close(f.finish)
			if code := <-ended; code != 0 || f.last() != c.verb || stderr.String() != c.said {
				t.Errorf("exit code %d, order %q, told %q", code, f.last(), stderr.String())
			}
		})
	}
}
