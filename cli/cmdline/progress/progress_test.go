package progress

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/test/faketime"
)

const mb = 1_000_000

// checkpoint is 1 GB that is written and then copied, after so many bytes.
func checkpoint(done int64) []meter.Reading {
	return []meter.Reading{
		{Stage: meter.Write, Done: min(done, 1000*mb), Total: 1000 * mb},
		{Stage: meter.Copy, Done: max(0, done-1000*mb), Total: 1000 * mb},
	}
}

func TestText(t *testing.T) {
	c := course{title: "job 3"}
	for _, s := range []struct {
		second, megabytes int64
		width             int
		want              string
	}{
		{1, 0, 79, "job 3: preparing (1s)"},
		{5, 100, 79, "job 3: writing [==                  ] 100.0MB of 1.0GB"},
		{9, 500, 79, "job 3: writing [==========          ] 500.0MB of 1.0GB, 15s left"},
		{9, 500, 50, "job 3: writing 500.0MB of 1.0GB, 15s left"},
		{9, 500, 35, "writing 500.0MB of 1.0GB, 15s left"},
		{9, 500, 7, "500.0MB"},
		{14, 1000, 79, "job 3: writing [====================] 1.0GB of 1.0GB, 10s left"},
		{24, 1100, 50, "job 3: replicating 100.0MB of 1.0GB, 1m30s left"}, // the earlier rate is forgotten
		{36, 1100, 60, "job 3: replicating 100.0MB of 1.0GB, no progress for 12s"},
		{37, 200, 50, "job 3: writing 200.0MB of 1.0GB"}, // another checkpoint
		{70, 2000, 79, "job 3: finishing (1m10s)"},
	} {
		now := time.Duration(s.second) * time.Second
		c.note(now, checkpoint(s.megabytes*mb))
		if got := c.text(now, s.width); got != s.want {
			t.Errorf("%q, want %q", got, s.want)
		}
	}
}

// screen is a terminal that knows what a Line sends.
type screen struct {
	line  Line
	sent  strings.Builder // guarded by line.mu
	width atomic.Int64
}

func (s *screen) show(t *testing.T, answers bool) (stop func()) {
	s.line.out, s.line.columns = &s.sent, func() int { return int(s.width.Load()) }
	return s.line.Show(t.Context(), "job 3", func(context.Context) ([]meter.Reading, bool) { return checkpoint(mb), answers })
}

func (s *screen) want(t *testing.T, text string) {
	t.Helper()
	s.line.mu.Lock()
	defer s.line.mu.Unlock()
	rows := strings.Split(s.sent.String(), "\n")
	for i, r := range rows {
		rows[i] = strings.ReplaceAll(r[strings.LastIndex(r, "\r")+1:], erase, "")
	}
	if got := strings.Join(rows, "\n"); got != text {
		t.Errorf("the screen has %q, want %q", got, text)
	}
}

func TestLineMakesRoom(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var s screen
		s.width.Store(40)
		stop := s.show(t, true)
		time.Sleep(noticeable - 1)
		s.want(t, "")
		time.Sleep(redraw)
		s.want(t, "job 3: writing 1.0MB of 1.0GB")
		s.line.Aside(func() { fmt.Fprintln(&s.sent, "note") })
		s.width.Store(29) // its last column stays free
		time.Sleep(redraw)
		s.want(t, "note\nwriting 1.0MB of 1.0GB")
		stop()
		s.want(t, "note\n")
	})
}

func TestNothingIsSent(t *testing.T) {
	for name, c := range map[string]struct {
		width   int64
		lasts   time.Duration
		answers bool
	}{
		"short wait":   {80, noticeable - 1, true},
		"background":   {0, time.Minute, true},
		"older daemon": {80, time.Minute, false},
	} {
		faketime.Test(t, func(t *testing.T) {
			var s screen
			s.width.Store(c.width)
			stop := s.show(t, c.answers)
			time.Sleep(c.lasts)
			if stop(); s.sent.Len() > 0 {
				t.Errorf("%s: sent %q", name, s.sent.String())
			}
		})
	}
}

func TestOnlyOnATerminal(t *testing.T) {
	open := func(name string) *os.File {
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	terminal := open("/dev/ptmx")
	if On(open(os.DevNull), "xterm") != nil || On(&strings.Builder{}, "xterm") != nil || On(terminal, "dumb") != nil || On(terminal, "") != nil {
		t.Error("there is a line")
	}
	if l := On(terminal, "xterm"); l == nil || l.Visible() {
		t.Errorf("on a terminal whose foreground is not ours: %v", l)
	}
}
