package ptrace

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestLongBatches: every call of a batch is carried out and keeps its answer, on both sides of each bound of the stub.
func TestLongBatches(t *testing.T) {
	const size, firstData = 16, stubSize - stubData // of an answer: struct rlimit
	p, tr := start(t, build(t, "count")), newTracer(t, nil)
	var want unix.Rlimit
	if err := unix.Prlimit(p.pid(), unix.RLIMIT_NOFILE, nil, &want); err != nil {
		t.Fatal(err)
	}
	f, err := tr.Freeze(t.Context(), p.pid())
	if err != nil {
		t.Fatal(err)
	}
	// AskLock adds two calls, and the room of one answer.
	for _, n := range []int{maxRecords - 2, maxRecords - 1, firstData/size - 1, firstData / size, 2 * firstData / size, 1} {
		b := f.Batch(f.Leader())
		AskLock(b)
		at := b.Alloc(n * size)
		for i := range uint64(n) {
			b.Call(unix.SYS_PRLIMIT64, 0, unix.RLIMIT_NOFILE, 0, at+i*size)
		}
		raw, err := b.Query(t.Context(), at, n*size)
		if err != nil {
			t.Fatalf("%d calls: %v", n, err)
		}
		for i := range n {
			if got := le64(raw[i*size:]); got != want.Cur {
				t.Fatalf("answer %d of %d is %d, want %d", i, n, got, want.Cur)
			}
		}
	}
	shown, err := f.Maps()
	if err != nil {
		t.Fatal(err)
	}
	stub := f.stub
	if err := f.Thaw(t.Context()); err != nil {
		t.Fatal(err)
	}
	left, err := procfs.Maps(p.pid())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range append(shown, left...) {
		if m.Contains(stub) || m.Contains(stub+stubSize) {
			t.Errorf("the stub is among the mappings: %x", m.Range)
		}
	}
	p.finish()
}
