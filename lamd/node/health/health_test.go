package health

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/faketime"
)

func TestOutcomes(t *testing.T) {
	for command, want := range map[string][2]string{
		`echo all is well`: {},
		`printf '\n  %s:\t12 errors\nmore\n' $LAM_NODE; exit 1`: {"n7: 12 errors"},
		`pwd >&2; exit 2`:               {"/"},
		`exit 3`:                        {"exit status 3"},
		`kill -9 $$`:                    {"signal: killed"},
		`printf %0100000d 0; false`:     {strings.Repeat("0", reasonMax)},
		`/no/such/check 2>/dev/null`:    {"", "exit status 127"},
		`echo no rights; / 2>/dev/null`: {"", "no rights"},
	} {
		r := runner{Check: Check{Command: command, Timeout: lamdtest.Patience}, node: scheduler.NodeRef{Node: "n7"}}
		if h := r.run(t.Context()); [2]string{h.Unhealthy, h.Unchecked} != want {
			t.Errorf("%s: %+v, want %q", command, h, want)
		}
	}
}

// TestCheckThatHangs has failed, and is killed with its children.
func TestCheckThatHangs(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	r := runner{Check: Check{Command: "echo at the disks; sleep 600 >" + fifo + " & wait", Timeout: time.Hour}}
	ctx, expire := context.WithCancel(t.Context())
	defer expire()
	outcome := make(chan scheduler.Health)
	go func() { outcome <- r.run(ctx) }()
	child, err := os.Open(fifo)
	if err != nil {
		t.Fatal(err)
	}
	defer child.Close()
	expire()
	if h := <-outcome; !strings.HasPrefix(h.Unhealthy, "the health check did not end within 1h") {
		t.Errorf("%+v", h)
	}
	if err := child.SetReadDeadline(time.Now().Add(lamdtest.Patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := child.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("its child lives")
	}
	<-r.last
}

// TestCheckThatCannotBeKilled is not run a second time.
func TestCheckThatCannotBeKilled(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := runner{Check: Check{Command: "true", Timeout: time.Minute}, last: make(chan struct{})}
		if h := r.run(t.Context()); h.Unhealthy != "the health check did not end within 1m0s" {
			t.Errorf("%+v", h)
		}
	})
}

// TestWhatTheLeaderIsTold: in outcomes, one a minute, "." is a pass, "?" a check that cannot be run, and a
// letter a reason. The leader hears "~" of a pass that does not count yet.
func TestWhatTheLeaderIsTold(t *testing.T) {
	for _, c := range []struct {
		outcomes string
		deaf     time.Duration // there is no leader before that
		want     string
	}{
		{"......", 0, "0~ 2. "},
		{"aa..a...b?", 0, "0a 2~ 4a 5~ 7. 8b 9? "},
		{"abcdefg", 0, "0a 5f "},
		{"aaaa", 150 * time.Second, "2a "},
	} {
		faketime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			begun, n, got := time.Now(), -1, ""
			run := func(context.Context) (h scheduler.Health) {
				switch n++; {
				case n == len(c.outcomes):
					cancel()
				case c.outcomes[n] == '?':
					h.Unchecked = "?"
				case c.outcomes[n] != '.':
					h.Unhealthy = c.outcomes[n : n+1]
				}
				return h
			}
			watch(ctx, time.Minute, run, func(_ context.Context, h scheduler.Health) error {
				if time.Since(begun) < c.deaf {
					return errors.New("no leader")
				}
				got += fmt.Sprintf("%d%.1s ", n, h.Unhealthy+h.Unchecked+map[bool]string{true: "~", false: "."}[h.Mending])
				return nil
			}, zerolog.Nop())
			if got != c.want {
				t.Errorf("%s: told %q, want %q", c.outcomes, got, c.want)
			}
		})
	}
}
