package files

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/faketime"
)

// A playback that is there when the ranks have stopped means an overrun, unless the clock shows that
// only the look was late.
func TestLookBack(t *testing.T) {
	const never = witness.Op("")
	for name, c := range map[string]struct {
		why       Halt
		overtaken bool
		overdue   witness.Op // this order takes long
		want      string
	}{
		"in time":                         {ByLease, false, never, "flush overtaken"},
		"late, and not replaced":          {ByLease, false, witness.Flush, "flush overtaken"},
		"woke up, or flushed late":        {ByLease, true, witness.Flush, "flush overtaken confess"},
		"its clock stood still":           {ByLease, true, never, "flush overtaken confess"},
		"only the look was held up":       {ByLease, true, witness.Overtaken, "flush overtaken"},
		"killed before it saw the clock":  {ByEnd, true, witness.Overtaken, "overtaken confess"},
		"killed in the course of things":  {ByEnd, false, never, "overtaken"},
		"stopped for a recovery too late": {ByRecovery, true, never, "overtaken confess"},
	} {
		var orders []string
		f := newFiles(t, &fake{}, job.FilesUndo)
		f.cfg.Overdue = func() bool { return slices.Contains(orders, string(c.overdue)) }
		f.cfg.Witness = func(_ context.Context, o witness.Order) (witness.Answer, error) {
			if orders = append(orders, string(o.Op)); o.Op == c.overdue {
				time.Sleep(time.Minute)
			}
			return witness.Answer{Overtaken: c.overtaken}, nil
		}
		faketime.Test(t, func(t *testing.T) {
			<-f.Stopped(t.Context(), c.why)
			<-f.Stopped(t.Context(), ByEnd) // the ranks have not run since
		})
		if got := strings.Join(orders, " "); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// A node that stood still in its own playback has written late, although its ranks were stopped.
func TestLatePlayback(t *testing.T) {
	w := &fake{answer: witness.Answer{Overtaken: true}}
	f := newFiles(t, w, job.FilesUndo)
	f.halts.why, f.cfg.Overdue = ByRecovery, func() bool { return true }
	if _, err := f.RollBack(t.Context(), 1, "a", job.ConflictLeave); err != nil {
		t.Fatal(err)
	}
	<-f.Stopped(t.Context(), ByLease)
	if last := w.orders[len(w.orders)-1]; last != "confess 0" {
		t.Errorf("%q", w.orders)
	}
}

// Ranks that a recovery holds do not run when the lease returns.
func TestOneLookPerRun(t *testing.T) {
	w := &fake{}
	f := newFiles(t, w, job.FilesUndo)
	f.cfg.Overdue = func() bool { return false }
	<-f.Stopped(t.Context(), ByRecovery)
	<-f.Stopped(t.Context(), ByLease)
	goOn(t, f, ByLease)
	<-f.Stopped(t.Context(), ByLease)
	goOn(t, f, ByLease)
	goOn(t, f, ByRecovery)
	<-f.Stopped(t.Context(), ByEnd)
	if want := []string{"overtaken 0", "overtaken 0"}; !slices.Equal(w.orders, want) {
		t.Errorf("%q, want %q", w.orders, want)
	}
}

// A report is passed on once in every incarnation, and not while a recovery may undo it.
func TestCheck(t *testing.T) {
	f := newFiles(t, &fake{answer: witness.Answer{Overruns: []job.Overrun{{ID: "a"}}}}, job.FilesUndo)
	told := 0
	f.cfg.Overrun = func(job.Overrun) { told++ }
	for round := range 2 {
		<-f.Stopped(t.Context(), ByRecovery)
		if _, err := f.RollBack(t.Context(), 1, "claim", job.ConflictLeave); err != nil {
			t.Fatal(err)
		}
		if check(t, f); told != round {
			t.Errorf("told %d times in recovery %d", told, round+1)
		}
		goOn(t, f, ByRecovery)
		check(t, f)
		if check(t, f); told != round+1 {
			t.Errorf("told %d times after recovery %d", told, round+1)
		}
	}
}

func goOn(t *testing.T, f *Files, why Halt) {
	t.Helper()
	if err := f.GoOn(why); err != nil {
		t.Fatal(err)
	}
}

func check(t *testing.T, f *Files) {
	t.Helper()
	if err := f.Check(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func settled(f *Files) bool {
	_, err := os.Stat(f.cfg.Settled)
	return err == nil
}

// A pod is settled only from a look that got through until its ranks run again.
func TestSettled(t *testing.T) {
	for fails, want := range map[witness.Op]bool{"": true, witness.Overtaken: false, witness.Confess: false} {
		f := newFiles(t, &fake{}, job.FilesUndo)
		f.cfg.Witness = func(_ context.Context, o witness.Order) (witness.Answer, error) {
			if o.Op == fails {
				return witness.Answer{}, syscall.EDQUOT
			}
			return witness.Answer{Overtaken: true}, nil
		}
		<-f.Stopped(t.Context(), ByLease)
		<-f.Stopped(t.Context(), ByEnd)
		if f.Gone(); settled(f) != want {
			t.Errorf("%q fails: settled %v", fails, !want)
		}
		if goOn(t, f, ByLease|ByEnd); settled(f) {
			t.Errorf("%q fails: settled while ranks run", fails)
		}
	}
}

// A playback writes. A pod that loses its lease after one has nothing to look for.
func TestSettledAroundAPlayback(t *testing.T) {
	f := newFiles(t, &fake{}, job.FilesUndo)
	<-f.Stopped(t.Context(), ByRecovery)
	if _, err := f.RollBack(t.Context(), 1, "a", job.ConflictLeave); err != nil || settled(f) {
		t.Errorf("settled %v: %v", settled(f), err)
	}
	if <-f.Stopped(t.Context(), ByLease); !settled(f) {
		t.Error("not settled")
	}
}

// The death of pod-init is harmless while the lease lasts.
func TestGone(t *testing.T) {
	for _, late := range []bool{false, true} {
		f := newFiles(t, &fake{adrift: late}, job.FilesUndo)
		if f.Gone(); settled(f) == late {
			t.Errorf("late %v, settled %v", late, late)
		}
	}
}

// pod-init dies during a look. That is harmless only in a recovery, while the lease lasts.
func TestGoneDuringLook(t *testing.T) {
	for _, why := range []Halt{ByRecovery, ByLease, ByEnd, ByRecovery | ByEnd} {
		for _, late := range []bool{false, true} {
			f := newFiles(t, &fake{adrift: late}, job.FilesUndo)
			f.cfg.Witness = func(context.Context, witness.Order) (witness.Answer, error) { return witness.Answer{}, syscall.EPIPE }
			<-f.Stopped(t.Context(), why)
			if f.Gone(); settled(f) != (why == ByRecovery && !late) {
				t.Errorf("reason %b, late %v: settled %v", why, late, settled(f))
			}
		}
	}
}

// A last look that failed was taken for one that found no report.
func TestCheckLast(t *testing.T) {
	gone := errors.New("gone")
	for name, c := range map[string]struct {
		err, want error
		failures  int
		told      []string
	}{
		"for a moment":     {syscall.EIO, nil, 3, []string{"a"}},
		"for good":         {syscall.EIO, nil, 1000, []string{"unread"}},
		"pod-init is gone": {gone, gone, 1000, nil},
		"no journal":       {witness.ErrNone, nil, 1000, nil},
	} {
		f := newFiles(t, &fake{}, job.FilesUndo)
		f.reports.forget()
		var told []string
		f.cfg.Overrun = func(o job.Overrun) { told = append(told, o.ID) }
		f.cfg.Witness = func(context.Context, witness.Order) (witness.Answer, error) {
			if c.failures--; c.failures >= 0 {
				return witness.Answer{}, c.err
			}
			return witness.Answer{Overruns: []job.Overrun{{ID: "a"}}}, nil
		}
		faketime.Test(t, func(t *testing.T) {
			if err := f.CheckLast(t.Context(), gone); !errors.Is(err, c.want) || !slices.Equal(told, c.told) {
				t.Errorf("%s: told %q: %v", name, told, err)
			}
		})
	}
}
