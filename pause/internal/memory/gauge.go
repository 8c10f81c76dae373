package memory

import (
	"io/fs"
	"path"
	"sync"
	"sync/atomic"
	"time"
)

// gauge is a file tree that makes frequent looks at the available memory cheap. It reads the counters
// every time, but mounts, memberships and limits only once in gaugeKeeps. Safe for concurrent use.
type gauge struct {
	fs.FS
	polled polled
	share  atomic.Pointer[share] // set while a capture shares the memory with others

	mu    sync.Mutex // guards below
	since time.Time
	kept  map[string]reading
}

// reading is the result of reading a file. That a file is missing is kept, too.
type reading struct {
	text []byte
	err  error
}

// gaugeKeeps is how late a gauge may learn of a new limit, or that a process has moved to another group.
const gaugeKeeps = time.Second

// available returns how many more bytes can be allocated before the kernel swaps or kills a process:
// the minimum of what the machine has left and what a polled limit and those of control groups leave to us and to pids, whose
// groups are charged for their copy-on-write pages. It returns 0 if that cannot be determined.
func (g *gauge) available(pids ...int) int64 {
	limit, err := g.tightest(pids...)
	if err != nil {
		return 0
	}
	return g.share.Load().of(max(0, g.polled.within(limit).left))
}

func (g *gauge) tightest(pids ...int) (memoryLimit, error) {
	limit, err := tightest(g, pids, false)
	if err != nil {
		g.forget() // a group may be gone
		limit, err = tightest(g, pids, false)
	}
	return limit, err
}

// forget has the next look read all files.
func (g *gauge) forget() {
	g.polled.forget()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.kept = nil
}

// ReadFile implements fs.ReadFileFS, except that the caller must not change the result.
func (g *gauge) ReadFile(name string) ([]byte, error) {
	switch path.Base(name) {
	case "meminfo", "memory.current", "memory.usage_in_bytes", "memory.stat":
		return fs.ReadFile(g.FS, name)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.kept == nil || time.Since(g.since) > gaugeKeeps {
		g.kept, g.since = map[string]reading{}, time.Now()
	}
	r, ok := g.kept[name]
	if !ok {
		r.text, r.err = fs.ReadFile(g.FS, name)
		g.kept[name] = r
	}
	return r.text, r.err
}
