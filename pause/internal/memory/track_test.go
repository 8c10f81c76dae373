package memory

import (
	"context"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/lampause/lampause/internal/kernel"
)

// TestMovedPages: the kernel moves the pages of a program to make room for huge
// ones. No page may be missing in a scan meanwhile: it would come back as zeroes.
func TestMovedPages(t *testing.T) {
	if os.Getenv("LAM_TEST_LONG") == "" {
		t.Skip("takes 10 s: set LAM_TEST_LONG=1")
	}
	compact := func() error { return os.WriteFile("/proc/sys/vm/compact_memory", []byte("1"), 0) }
	if err := compact(); err != nil {
		t.Skipf("the kernel cannot be made to move pages here: %v", err)
	}
	p := start(t, nil, Options{}, "big", "600", "1")
	q, im := p.pool.space(p.freeze()), p.layout()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	wg.Go(func() {
		for ctx.Err() == nil {
			if b := (&buffer{}); b.resize(64<<20) == nil { // something to make room for
				clear(b.mem)
				_ = compact()
				b.release()
			}
		}
	})
	want := int64(0)
	for n := 0; ctx.Err() == nil; n++ {
		s, err := q.scan(t.Context(), im, false)
		if err != nil {
			t.Fatal(err)
		}
		if n == 0 {
			want = kernel.Total(s.present)
		}
		if got := kernel.Total(s.present); got != want {
			t.Fatalf("scan %d: %d bytes of %d", n, got, want)
		}
	}
}

// TestReuse lays random ranges into the buffer of random older ones: every page
// has a place of its own, and what was there before keeps it.
func TestReuse(t *testing.T) {
	const pages = 64
	draw := func(t *rapid.T, name string) []kernel.Range {
		var list []kernel.Range
		for i := uint64(0); i < pages; i++ {
			if rapid.Bool().Draw(t, name) {
				list = append(list, kernel.Range{Start: i * pageSize, End: (i + 1) * pageSize})
			}
		}
		return kernel.Joined(list)
	}
	rapid.Check(t, func(t *rapid.T) {
		old := newRAMCopy(draw(t, "old"), &buffer{mem: make([]byte, pages*pageSize)})
		for k := range 3 {
			now := reuse(draw(t, "now"), old)
			if now == nil {
				t.Fatal("no room")
			}
			seen := map[int]bool{}
			for i, r := range now.runs {
				for at := uint64(0); at < r.Len(); at += pageSize {
					off := now.offs[i] + int(at)
					if seen[off] || off+pageSize > len(now.buf.mem) {
						t.Fatalf("checkpoint %d: offset %x twice or outside", k, off)
					}
					seen[off] = true
				}
			}
			for _, r := range kernel.Intersect(now.runs, old.runs) {
				if &now.view(r)[0] != &old.view(r)[0] {
					t.Fatalf("checkpoint %d: page %x moved", k, r.Start)
				}
			}
			old = now
		}
	})
}

// TestChangedOfAnotherLook: a rollback puts everything back when the copy's scan
// is of another count.
func TestChangedOfAnotherLook(t *testing.T) {
	kept := []kernel.Range{{Start: 0, End: 4 * pageSize}}
	q := &space{tracker: tracker{seq: 5, dirty: map[int][]kernel.Range{4: nil, 5: nil}}}
	for _, c := range []struct {
		of   *space
		want int64
	}{{q, 0}, {&space{}, 4 * pageSize}} {
		if got := kernel.Total(q.changed(&Copy{taken: taken{scan: 3, of: c.of}, runs: kept}, &scanned{present: kept})); got != c.want {
			t.Errorf("%d bytes are put back, want %d", got, c.want)
		}
	}
}

// TestGuardsOnOlderKernels: guard pages are told from the marks of dropped pages without the kernel's help.
func TestGuardsOnOlderKernels(t *testing.T) {
	var old atomic.Bool // the next scan is told that the kernel knows no guard pages
	sys := kernel.New(func(op string, _ int) unix.Errno {
		if op == "pagemap scan" && old.Swap(false) {
			return unix.EINVAL
		}
		return 0
	})
	p := start(t, sys, Options{}, "drops")
	p.tell(unix.SIGUSR1)
	p.capture()
	p.tell(unix.SIGUSR1)
	p.tell(unix.SIGUSR2)
	q, im := p.pool.space(p.freeze()), p.layout()
	want, err := q.scan(t.Context(), im, false)
	if err != nil {
		t.Fatal(err)
	}
	old.Store(true)
	if got, err := q.scan(t.Context(), im, false); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("before Linux 6.16 a scan finds %x, %v; want %x", got, err, want)
	}
}
