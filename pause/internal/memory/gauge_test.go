package memory

import (
	"testing"
	"testing/fstest"
	"time"

	"github.com/lampause/lampause/test/faketime"
)

// TestGauge: what is used counts at once, a new limit after a second, and the end of a group is no lack of memory.
func TestGauge(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		files := fstest.MapFS{}
		set := func(name, text string) { files[name] = &fstest.MapFile{Data: []byte(text)} }
		set("proc/meminfo", "MemTotal: 9 kB\nMemAvailable: 8 kB\n")
		set("proc/self/mountinfo", "41 31 0:38 / /c rw - cgroup2 cgroup2 rw\n")
		set("proc/self/cgroup", "0::/job\n")
		set("c/job/memory.max", "1000")
		set("c/job/memory.current", "100")
		set("c/job/memory.stat", "")
		g := &gauge{FS: files}
		want := func(when string, left int64) {
			t.Helper()
			if n := g.available(); n != left {
				t.Errorf("%s: %d bytes, want %d", when, n, left)
			}
		}
		want("at first", 900)
		set("c/job/memory.current", "200")
		set("c/job/memory.max", "500")
		want("at once", 800)
		time.Sleep(gaugeKeeps + 1)
		want("later", 300)
		set("proc/self/cgroup", "0::/\n")
		delete(files, "c/job/memory.current")
		want("without the group", 8<<10)
	})
}
