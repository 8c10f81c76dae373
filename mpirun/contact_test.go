package mpirun

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// TestContactIsKept: mpirun says every word again, at once to a new leader, and gives up only
// when no lease can be left that followed from the last word.
func TestContactIsKept(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const limit = time.Minute
		began := time.Now()
		var term uint64 = 4
		var newest control.Word
		var given, leased time.Time // when the newest word was given out; until when ranks may compute
		c := &contact{limit: limit, heard: began, ask: func(ctx context.Context, said control.Word) (control.Word, error) {
			switch at := time.Since(began); {
			case at > 10*time.Second && at < 50*time.Second, at > 2*time.Minute: // nobody answers
				<-ctx.Done()
				return control.Word{}, ctx.Err()
			case at >= 50*time.Second:
				term = 5
			}
			if said == newest && said.Term == term {
				leased = given.Add(limit)
			}
			newest, given = control.Word{Term: term, At: time.Since(began), Limit: limit + 5*time.Second}, time.Now()
			return newest, nil
		}}
		if c.keep(t.Context()) {
			t.Fatal("still there")
		}
		if now := time.Now(); leased.Sub(began) < 2*time.Minute || now.Before(leased.Add(time.Second)) || now.After(leased.Add(time.Minute)) {
			t.Errorf("given up after %v, leases until %v", now.Sub(began), leased.Sub(began))
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if !c.keep(ctx) {
			t.Error("given up, and the job has ended")
		}
	})
}

// TestContactAfterAStop: after Ctrl-Z and fg, the first call that fails says nothing yet.
func TestContactAfterAStop(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		began, calls := time.Now(), 0
		ctx, cancel := context.WithCancel(t.Context())
		c := &contact{limit: time.Minute, heard: began, ask: func(context.Context, control.Word) (control.Word, error) {
			switch calls++; calls {
			case 2:
				time.Sleep(time.Hour) // the whole process
				fallthrough
			case 3:
				return control.Word{}, errors.New("cut")
			case 5:
				cancel()
			}
			return control.Word{Term: 1, Limit: time.Minute}, nil
		}}
		if !c.keep(ctx) {
			t.Errorf("given up at call %d", calls)
		}
	})
}

// TestContactWithoutPromise: daemons that do not know of --no-quorum go on with the job.
func TestContactWithoutPromise(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var notes []string
		c := &contact{
			limit: time.Minute, heard: time.Now(), note: func(s string) { notes = append(notes, s) },
			ask: func(context.Context, control.Word) (control.Word, error) {
				return control.Word{}, errors.New("no such path")
			},
		}
		if !c.keep(ctx) {
			t.Error("given up")
		}
		if len(notes) != 1 {
			t.Errorf("%q", notes)
		}
	})
}

// TestForsakenJob: 75 only when there is a checkpoint to go on from.
func TestForsakenJob(t *testing.T) {
	s := &session{id: 3, noQuorum: time.Minute}
	if code, lines := s.result(errNoQuorum, errors.New("cut"), control.Ended{}); code != job.ExitNoNodes || len(lines) != 1 {
		t.Errorf("%d %q", code, lines)
	}
	s.epoch.Store(4)
	code, lines := s.result(errNoQuorum, errors.New("cut"), control.Ended{})
	if code != job.ExitCheckpoint || !strings.Contains(strings.Join(lines, "\n"), "lam restart 3") {
		t.Errorf("%d %q", code, lines)
	}
}

func TestPatience(t *testing.T) {
	for v, want := range map[string]time.Duration{"wait": 0, "abort": usualPatience, "abort:90s": 90 * time.Second} {
		o := options{noQuorum: 1}
		if err := patience(&o, v); err != nil || o.noQuorum != want {
			t.Errorf("%s: %v, %v", v, o.noQuorum, err)
		}
	}
	for _, v := range []string{"", "end", "abort:", "abort:1s", "abort:x", "wait:10m"} {
		if err := patience(&options{}, v); err == nil {
			t.Errorf("%q was taken", v)
		}
	}
}
