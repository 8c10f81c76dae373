package progtest

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

// MemoryGroup is a control group that limits memory, and ends with its test.
type MemoryGroup struct {
	Dir string

	t     testing.TB
	limit string // the name of the file
}

// NewMemoryGroup makes a group with a limit in bytes, or skips the test. Call it before the processes
// of the group are started, so that they end before it is removed.
func NewMemoryGroup(t testing.TB, bytes int) *MemoryGroup {
	t.Helper()
	top, limit := "/sys/fs/cgroup/memory", "memory.limit_in_bytes"
	if _, err := os.Stat(filepath.Join(top, limit)); err != nil {
		top, limit = "/sys/fs/cgroup", "memory.max"
	}
	dir, err := os.MkdirTemp(top, "lam-test-")
	if err != nil {
		t.Skipf("no control group of our own: %v", err)
	}
	t.Cleanup(func() { // the group notices the end of its processes a little later
		for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(time.Millisecond) {
			if err := os.Remove(dir); err == nil || time.Now().After(deadline) {
				if err != nil {
					t.Error(err)
				}
				return
			}
		}
	})
	if _, err := os.Stat(filepath.Join(dir, limit)); err != nil {
		t.Skipf("the group cannot limit memory: %v", err)
	}
	g := &MemoryGroup{Dir: dir, t: t, limit: limit}
	g.Limit(bytes)
	return g
}

// Limit changes the limit, in bytes.
func (g *MemoryGroup) Limit(bytes int) { g.write(g.limit, bytes) }

// Add moves processes into the group. Only memory that they take from now on counts.
func (g *MemoryGroup) Add(pids ...int) {
	for _, pid := range pids {
		g.write("cgroup.procs", pid)
	}
}

func (g *MemoryGroup) write(name string, n int) {
	g.t.Helper()
	if err := os.WriteFile(filepath.Join(g.Dir, name), []byte(strconv.Itoa(n)), 0); err != nil {
		g.t.Fatal(err)
	}
}
