package progtest

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// Fault fails the n-th kernel or injected call: its Hook is a kernel.Hook. The
// zero value fails none. It is safe for concurrent use.
type Fault struct {
	Errno unix.Errno // the answer; 0 means EIO
	Sites *Sites     // when set, the first call at a site that has not failed yet fails, whatever n

	mu       sync.Mutex
	calls, n int
	hit      string
}

// Hook counts a call and returns an error for the call that is to fail.
func (f *Fault) Hook(op string, _ int) unix.Errno {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	fails := f.calls == f.n
	if f.Sites != nil {
		fails = f.n > 0 && f.hit == "" && f.Sites.fresh(op)
	}
	if fails {
		f.hit = op
		return cmp.Or(f.Errno, unix.EIO)
	}
	return 0
}

// Sites are the places in the source at which a call has failed already, in any
// of the Faults that share them: each place fails once, however many programs
// there are. The zero value is ready.
type Sites struct {
	mu   sync.Mutex
	seen map[string]bool
}

// depth is how many callers identify a site, as helpers are called from many
// places.
const depth = 2

// EachSite returns new Sites, or nil when LAM_TEST_LONG asks for every single call.
func EachSite(t *testing.T) *Sites {
	if os.Getenv("LAM_TEST_LONG") != "" {
		return nil
	}
	s := &Sites{}
	t.Cleanup(func() { t.Logf("calls at %d places failed", len(s.seen)) })
	return s
}

// fresh reports whether a call is at a new site, and notes it.
func (s *Sites) fresh(op string) bool {
	pcs := make([]uintptr, 32)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs)])
	site, n := op, 0
	for more := true; more && n < depth; {
		var f runtime.Frame
		f, more = frames.Next()
		if strings.Contains(f.Function, "lampause/") && !strings.Contains(f.Function, "/internal/kernel.") && !strings.Contains(f.Function, "/process/ptrace.") {
			site += fmt.Sprintf(" %s:%d", filepath.Base(f.File), f.Line)
			n++
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen[site] {
		return false
	}
	if s.seen == nil {
		s.seen = map[string]bool{}
	}
	s.seen[site] = true
	return true
}

// Arm makes the n-th call from now on fail, none when n is 0, and returns the
// name of the one that failed since the last Arm, "" when none did.
func (f *Fault) Arm(n int) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	hit := f.hit
	f.calls, f.n, f.hit = 0, n, ""
	return hit
}
