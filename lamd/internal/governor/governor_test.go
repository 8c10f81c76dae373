package governor

import (
	"context"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

type sender func()

func (s sender) RoundTrip(*http.Request) (*http.Response, error) {
	s()
	return nil, http.ErrServerClosed
}

// governing runs a test on a governor that has turned frugal.
func governing(t *testing.T, test func(t *testing.T, g *Governor, frugal *atomic.Bool, used *atomic.Int64)) {
	faketime.Test(t, func(t *testing.T) {
		var frugal atomic.Bool
		var used atomic.Int64
		g := &Governor{set: frugal.Store, used: func() time.Duration { return time.Duration(used.Load()) }}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var running sync.WaitGroup
		running.Go(func() { g.Run(ctx, nil) })
		if time.Sleep(lookEvery + 1); !frugal.Load() {
			t.Fatal("not frugal without work")
		}
		test(t, g, &frugal, &used)
		if time.Sleep(2 * lookEvery); !frugal.Load() {
			t.Error("not frugal after the work")
		}
		cancel()
		if running.Wait(); frugal.Load() {
			t.Error("frugal after its end")
		}
	})
}

// A request that is no routine has the usual settings from its start to its end, also while it only waits.
func TestRequests(t *testing.T) {
	for path, isRoutine := range map[string]bool{
		"/v1/lease": true, "/v1/jobs/1/protection": true, "/v1/pods/1.0/v1/output?rank=1": true,
		"/v1/pods/1.0/v1/phase": false, "/v1/node/copy": false, "/v1/images/1/2/0/pages": false, "/v1/unknown": false,
	} {
		governing(t, func(t *testing.T, g *Governor, frugal *atomic.Bool, _ *atomic.Int64) {
			work := func() {
				atStart := frugal.Load()
				if time.Sleep(5 * lookEvery); atStart != isRoutine || frugal.Load() != isRoutine {
					t.Errorf("%s: frugal at its start %t, at its end %t", path, atStart, frugal.Load())
				}
			}
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, nil)
			g.Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { work() })).ServeHTTP(nil, r)
			if time.Sleep(lookEvery); frugal.Load() != isRoutine {
				t.Errorf("%s: frugal %t before the next step could follow", path, frugal.Load())
			}
			time.Sleep(lookEvery)
			_, _ = g.Transport(sender(work)).RoundTrip(r) //nolint:bodyclose // there is no answer
		})
	}
}

func TestUnannouncedWork(t *testing.T) {
	governing(t, func(t *testing.T, _ *Governor, frugal *atomic.Bool, used *atomic.Int64) {
		used.Add(int64(lookEvery / 2))
		if time.Sleep(lookEvery); frugal.Load() {
			t.Error("frugal while it uses half a core")
		}
	})
}

func TestDaemonGetsItsProcsBack(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	g := ForDaemon()
	g.look(false)
	frugal := runtime.GOMAXPROCS(0)
	if g.look(true); frugal != 1 || runtime.GOMAXPROCS(0) != 3 {
		t.Errorf("%d Ps for routine, then %d", frugal, runtime.GOMAXPROCS(0))
	}
}

func TestOnlyTheMonitorIsSlowed(t *testing.T) {
	tid := threads()[1]
	usual := slackOf(tid)
	if usual == 0 {
		t.Skip("needs CAP_SYS_NICE")
	}
	slowed := func() []string {
		return slices.DeleteFunc(threads(), func(t string) bool { return slackOf(t) != monitorSlack })
	}
	var m monitor
	m.slow(true)
	got := slices.DeleteFunc(slowed(), func(t string) bool { return !slices.Contains(m.before, t) })
	if !slices.Equal(got, []string{tid}) {
		t.Errorf("slowed %v, want %s", got, tid)
	}
	heir := m.before[0] // as if the monitor had started it meanwhile
	m.before = m.before[1:]
	setSlack(heir, monitorSlack)
	if m.slow(false); len(slowed()) > 0 || slackOf(tid) != usual {
		t.Errorf("still slow: %v; the monitor has %v, want %v", slowed(), slackOf(tid), usual)
	}
}
