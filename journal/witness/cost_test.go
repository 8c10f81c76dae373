package witness_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/progtest"
)

// turns is how often each figure is measured.
const turns = 5

// figures collects measurements by their unit.
type figures map[string][]float64

// add takes what cost.c printed.
func (f figures) add(b *testing.B, way, said string) {
	for line := range strings.Lines(said) {
		name, number, _ := strings.Cut(strings.TrimSpace(line), " ")
		ns, err := strconv.ParseFloat(number, 64)
		if err != nil {
			b.Fatal(line)
		}
		unit := "us/" + name + "/" + way
		f[unit] = append(f[unit], ns/1000)
	}
}

// report reports the medians.
func (f figures) report(b *testing.B) {
	b.ReportMetric(0, "ns/op")
	for unit, all := range f {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2], unit)
	}
}

// BenchmarkCost measures calls without and with a witness, in turns.
func BenchmarkCost(b *testing.B) {
	prog, all := progtest.Build(b, "testdata/cost.c"), figures{}
	for range turns * b.N {
		all.add(b, "plain", newPod(b, b.TempDir(), false).run(prog))
		seen := newPod(b, b.TempDir(), true)
		seen.order(witness.Order{Op: witness.Begin, Epoch: 1})
		all.add(b, "undo", seen.run(prog))
	}
	all.report(b)
}

// BenchmarkLarge changes 4000 blocks of a file of 2 GB that is in the page cache, and goes back.
func BenchmarkLarge(b *testing.B) {
	prog, dir, all := progtest.Build(b, "testdata/cost.c"), b.TempDir(), figures{}
	for epoch := range job.Epoch(turns * b.N) { //nolint:gosec // small
		fill(b, filepath.Join(dir, "large"))
		all.add(b, "plain", newPod(b, dir, false).run(prog, "large"))
		fill(b, filepath.Join(dir, "large"))
		seen := newPod(b, dir, true)
		seen.order(witness.Order{Op: witness.Begin, Epoch: epoch + 1})
		all.add(b, "undo", seen.run(prog, "large"))
		all["MB-kept"] = append(all["MB-kept"], float64(progtest.Room(filepath.Join(dir, "..", journal.PlacePrefix+"test")))/1e6)
		begin := time.Now()
		seen.order(witness.Order{Op: witness.Back, Epoch: epoch + 1, Claim: "back"})
		all["ms-back"] = append(all["ms-back"], time.Since(begin).Seconds()*1000)
		seen.order(witness.Order{Op: witness.End})
	}
	all.report(b)
}

// fill writes 2 GB, and waits for the disk.
func fill(b *testing.B, name string) {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	part, step := bytes.Repeat([]byte("x"), 1e6), int64(1e6)
	if st, err := f.Stat(); err == nil && st.Size() > 0 { // only what cost.c changes
		part, step = part[:4096], 7*block
	}
	for at := int64(0); at < 2e9 && err == nil; at += step {
		_, err = f.WriteAt(part, at)
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		b.Fatal(err)
	}
}
