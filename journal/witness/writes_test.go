package witness_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/progtest"
)

const (
	block = 64 << 10
	large = 260*block + 100
)

// withLarge starts a pod in whose directory is a file that is not copied whole.
func withLarge(t *testing.T) (p *pod, prog string) {
	t.Helper()
	progtest.SkipIfBlocksAreShared(t)
	dir, text := filepath.Join(t.TempDir(), "work"), make([]byte, large)
	_, _ = rand.NewChaCha8([32]byte{}).Read(text) // never fails
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "large"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	return newPod(t, dir, true), progtest.Build(t, "testdata/large.c", "-pthread")
}

// TestWaysToWrite: a large file goes back however it was changed, and is copied whole only when
// its writes cannot be announced.
func TestWaysToWrite(t *testing.T) {
	const whole = large / block
	p, prog := withLarge(t)
	want, err := journal.Snapshot(p.dir)
	if err != nil {
		t.Fatal(err)
	}
	epoch := job.Epoch(0)
	try := func(way string, blocks int64) {
		epoch++
		p.order(witness.Order{Op: witness.Begin, Epoch: epoch})
		if said := p.run(prog, way); said != "" {
			t.Fatalf("%s: %s", way, said)
		}
		kept := progtest.Room(filepath.Join(p.dir, "..", journal.PlacePrefix+"test", "epoch-"+strconv.Itoa(int(epoch)))) / block
		if kept < blocks-1 || kept > blocks+4 {
			t.Errorf("%s: %d blocks were kept, want about %d", way, kept, blocks)
		}
		a := p.order(witness.Order{Op: witness.Back, Epoch: epoch, Claim: way})
		got, err := journal.Snapshot(p.dir)
		if d := journal.Differences(want, got); err != nil || len(d)+len(a.Notes) > 0 {
			t.Fatalf("%s: %v %q %q", way, err, d, a.Notes)
		}
	}
	for way, blocks := range map[string]int64{
		"write": 3, "write only": 3, "writev": 4, "pwritev": 4, "pwritev2": 4, "ftruncate": 3, "hole": 3, "longer": 1,
		"stdio": 3, "timer": 3, "inherited": 3, "private map": 3, "messages": 1, "many files": 3, "last number": 3,

		"dup": whole, "dup2": whole, "dup3": whole, "F_DUPFD": whole, "F_DUPFD_CLOEXEC": whole, "pidfd_getfd": whole, "sent": whole,
		"proc": whole, "sendfile": whole, "copy_file_range": whole, "splice": whole, "shared map": whole, "aio": whole,
		"low limit": whole, "standard stream": whole, "crowded": whole, "no number": whole,
	} {
		try(way, blocks)
	}
	try("threads", 25) // last: the next write at a position would count as longer by theirs
}

// stopped starts a program that stops itself, and waits for that.
func (p *pod) stopped(argv ...string) pid1.Process {
	p.t.Helper()
	x := p.start(argv...)
	for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(time.Millisecond) {
		if _, err := procfs.ReadStat(x.Outer); err != nil || ptrace.GroupStopped(x.Outer) {
			return x
		}
	}
	p.t.Fatalf("%v does not stop: %s", argv, p.said())
	return x
}

// TestPassedOn is a descriptor that got another number on its way through a socket, unannounced.
func TestPassedOn(t *testing.T) {
	p, prog := withLarge(t)
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	p.stopped(prog, "passed")
	p.order(witness.Order{Op: witness.Flush})
	if a := p.order(witness.Order{Op: witness.Back, Epoch: 1, Claim: "a"}); len(a.Notes) != 1 || !strings.Contains(a.Notes[0], "/large has a descriptor") {
		t.Errorf("notes: %q", a.Notes)
	}
}

// TestMappedAtEpoch: shared memory is written unannounced, whatever numbers its descriptors have.
func TestMappedAtEpoch(t *testing.T) {
	p, prog := withLarge(t)
	x := p.stopped(prog, "mapped")
	fd, err := strconv.Atoi(strings.TrimSpace(p.said()))
	if err != nil {
		t.Fatal(err)
	}
	w := witness.Writer{PID: x.Inner, FD: fd, Update: true, Lowest: fd, Highest: fd}
	if a := p.order(witness.Order{Op: witness.Begin, Epoch: 1, Writers: []witness.Writer{w}}); len(a.Notes) > 0 {
		t.Errorf("notes: %q", a.Notes)
	}
	if copies, err := filepath.Glob(filepath.Join(p.dir, "../.lampause-*/epoch-1/contents/*")); err != nil || len(copies) != 1 {
		t.Errorf("whole copies: %q, %v", copies, err)
	}
}
