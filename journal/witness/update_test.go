package witness_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/progtest"
)

// records is how often a round of update.c calls write for each file, and pwrite.
const records = 250

// updater is a process of update.c.
type updater struct {
	*pod
	x pid1.Process
}

func (p *pod) updater(prog string, files ...string) *updater {
	p.t.Helper()
	return &updater{p, p.stopped(append([]string{prog}, files...)...)}
}

// round lets the program write, and returns how often init has read meanwhile: a descriptor's position takes a read.
func (u *updater) round() (reads int) {
	u.t.Helper()
	reads = -u.initReads()
	if err := unix.Kill(u.x.Outer, unix.SIGCONT); err != nil {
		u.t.Fatal(err)
	}
	u.awaitStop([]pid1.Process{u.x})
	return reads + u.initReads()
}

func (u *updater) initReads() (n int) {
	u.t.Helper()
	st, err := procfs.ReadStat(u.x.Outer)
	if err != nil {
		u.t.Fatalf("%v: %s", err, u.said())
	}
	text, err := os.ReadFile(procfs.Path(st.PPid, "io"))
	if err == nil {
		_, err = fmt.Sscanf(string(text), "rchar: %d\nwchar: %d\nsyscr: %d", new(int), new(int), &n)
	}
	if err != nil {
		u.t.Fatal(err)
	}
	return n
}

func (p *pod) snapshot() map[string]string {
	p.t.Helper()
	files, err := journal.Snapshot(p.dir)
	if err != nil {
		p.t.Fatal(err)
	}
	return files
}

// TestRepeatedWrites: writes to a new file need no look at their position, and those to a large one need one each.
func TestRepeatedWrites(t *testing.T) {
	p, _ := withLarge(t)
	prog := progtest.Build(t, "testdata/update.c")
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	for file, most := range map[string]int{"new": records / 5, "large": records + records/5} {
		if reads := p.updater(prog, file).round(); reads > most {
			t.Errorf("%s: %d reads for %d writes, want at most %d", file, reads, 2*records, most)
		}
	}
}

// TestUpdatesAcrossEpochs: what needed no saving in one epoch is saved in the next, and again after a rollback. The two
// files swap their descriptors after each round.
func TestUpdatesAcrossEpochs(t *testing.T) {
	p, _ := withLarge(t)
	p.run("/bin/cp", p.dir+"/large", p.dir+"/second")
	want := map[job.Epoch]map[string]string{1: p.snapshot()}
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	u := p.updater(progtest.Build(t, "testdata/update.c"), "second", "large")
	u.round()
	for e := job.Epoch(2); e <= 3; e++ {
		want[e] = p.snapshot()
		if a := p.order(witness.Order{Op: witness.Begin, Epoch: e, Writers: p.writers([]pid1.Process{u.x})}); len(a.Notes) > 0 {
			t.Errorf("epoch %d: %q", e, a.Notes)
		}
		u.round()
		u.round()
	}
	if copies, err := filepath.Glob(filepath.Join(p.dir, "../.lampause-*/epoch-*/contents/*")); err != nil || len(copies) > 0 {
		t.Errorf("whole copies: %q, %v", copies, err)
	}
	for i, e := range []job.Epoch{3, 3, 2, 2, 1} {
		p.order(witness.Order{Op: witness.Flush})
		a := p.order(witness.Order{Op: witness.Back, Epoch: e, Claim: strconv.Itoa(i)})
		if d := journal.Differences(want[e], p.snapshot()); len(d)+len(a.Notes) > 0 {
			t.Fatalf("rollback %d, to epoch %d: %q %q", i, e, d, a.Notes)
		}
		if e > 1 {
			u.round()
		}
	}
}
