package journal

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/test/tier"
)

// TestManyOpenFiles passes the bounds of cached directories and open block stores (64), and of watched writes and
// directories (256, 1024).
func TestManyOpenFiles(t *testing.T) {
	tier.Engine(t)
	for _, count := range tier.Pick([]int{64, 65, 256, 257, 1024, 1025}, []int{64, 1025}) {
		t.Run(strconv.Itoa(count), func(t *testing.T) {
			r := startJob(t, Config{Dirs: []string{t.TempDir()}, Key: "test", Block: 16, Alone: true})
			for i := range count {
				r.mkdir(strconv.Itoa(i))
				r.create(fmt.Sprintf("%d/f", i), noise(4000))
			}
			r.begin(1)
			want := r.files()
			for range 2 {
				for i := range count {
					f := r.hold(fmt.Sprintf("%d/f", i), unix.O_RDWR)
					r.write(f, "the first block and the second")
					r.write(f, "and the third")
				}
				wantSilentResume(r, want)
			}
		})
	}
}

func wantSilentResume(r *watchedRig, want tree) {
	r.Helper()
	notes, err := r.resume(1, job.ConflictRefuse)
	if err != nil || differs(notes) != nil {
		r.Errorf("%v, %q", err, notes)
	}
	same(r.T, want, r.files())
}

// TestManyNames passes the bounds of the caches of names and records. Files are changed again after those have been emptied.
func TestManyNames(t *testing.T) {
	tier.Engine(t)
	for _, count := range tier.Pick([]int{20000, store.MostCached}, []int{20000}) {
		t.Run(strconv.Itoa(count), func(t *testing.T) {
			r := newWatchedRig(t)
			r.create("early", "old")
			r.ok(os.WriteFile(r.path("late"), []byte("old"), 0o644))
			r.begin(1)
			r.create("early", "changed")
			for i := range count {
				r.create(strconv.Itoa(i), "")
			}
			for _, name := range []string{"early", "late", "0"} {
				r.create(name, "changed again")
			}
			wantSilentResume(r, tree{"early": "old", "late": "old"})
		})
	}
}

// TestCopiesAtAnEpoch: files whose writes are not announced are rolled back as far as the budget goes, and named beyond it.
func TestCopiesAtAnEpoch(t *testing.T) {
	const fit = record.AllAtEpoch/record.LargestAtEpoch + 1
	for _, count := range []int{fit, fit + 1} {
		r := startJob(t, Config{Dirs: []string{t.TempDir()}, Key: strconv.Itoa(count), Largest: record.LargestAtEpoch})
		for i := range count {
			f := r.hold(strconv.Itoa(i), unix.O_RDWR|unix.O_CREAT)
			r.write(f, strings.Repeat("o", record.LargestAtEpoch))
		}
		writers := r.writers()
		for i := range writers {
			writers[i].Announced, writers[i].Copy = false, true
		}
		warned, err := r.j.Begin(t.Context(), 1, 0, writers)
		r.ok(err)
		for f := range r.open {
			_, err := f.WriteAt([]byte("new"), 12345)
			r.ok(err)
		}
		notes, err := r.resume(1, job.ConflictLeave)
		r.ok(err)
		if len(warned) != count-fit || len(differs(notes)) != count-fit {
			t.Errorf("%d files: the epoch says %q, and the rollback %q", count, warned, notes)
		}
		for name, text := range r.files() {
			named := slices.ContainsFunc(differs(notes), func(note string) bool { return strings.Contains(note, r.path(name)+" ") })
			if strings.Contains(text, "new") != named {
				t.Errorf("%d files: %s is named: %t", count, name, named)
			}
		}
	}
}

func TestRefusedCopyLeavesTheBudget(t *testing.T) {
	const files = 1 << 20
	var budget atomic.Int64
	budget.Store(files)
	var wg sync.WaitGroup
	for _, size := range []int64{1, files + 1} {
		wg.Go(func() {
			for range files {
				record.Take(&budget, size)
			}
		})
	}
	if wg.Wait(); budget.Load() != 0 {
		t.Errorf("%d files that fit were refused", budget.Load())
	}
}
