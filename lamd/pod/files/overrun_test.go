package files

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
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
		f := newFiles(&fake{}, job.FilesUndo)
		f.cfg.Overdue = func() bool { return slices.Contains(orders, string(c.overdue)) }
		f.cfg.Witness = func(_ context.Context, o witness.Order) (witness.Answer, error) {
			if orders = append(orders, string(o.Op)); o.Op == c.overdue {
				time.Sleep(time.Minute)
			}
			return witness.Answer{Overtaken: c.overtaken}, nil
		}
		synctest.Test(t, func(t *testing.T) {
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
	f := newFiles(w, job.FilesUndo)
	f.halts.why, f.cfg.Overdue = ByRecovery, func() bool { return true }
	if _, err := f.Back(t.Context(), 1, "a"); err != nil {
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
	f := newFiles(w, job.FilesUndo)
	f.cfg.Overdue = func() bool { return false }
	<-f.Stopped(t.Context(), ByRecovery)
	<-f.Stopped(t.Context(), ByLease)
	f.GoOn(ByLease)
	<-f.Stopped(t.Context(), ByLease)
	f.GoOn(ByLease)
	f.GoOn(ByRecovery)
	<-f.Stopped(t.Context(), ByEnd)
	if want := []string{"overtaken 0", "overtaken 0"}; !slices.Equal(w.orders, want) {
		t.Errorf("%q, want %q", w.orders, want)
	}
}

// A report is passed on once in every incarnation, and not while a recovery may undo it.
func TestCheck(t *testing.T) {
	f := newFiles(&fake{answer: witness.Answer{Overruns: []job.Overrun{{ID: "a"}}}}, job.FilesUndo)
	told := 0
	f.cfg.Overrun = func(job.Overrun) { told++ }
	for round := range 2 {
		<-f.Stopped(t.Context(), ByRecovery)
		if _, err := f.Back(t.Context(), 1, "claim"); err != nil {
			t.Fatal(err)
		}
		if f.Check(t.Context()); told != round {
			t.Errorf("told %d times in recovery %d", told, round+1)
		}
		f.GoOn(ByRecovery)
		f.Check(t.Context())
		if f.Check(t.Context()); told != round+1 {
			t.Errorf("told %d times after recovery %d", told, round+1)
		}
	}
}
