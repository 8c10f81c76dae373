package journal

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/check/faketime"
)

// TestLostNodeHoldsLock is a file server that does not know yet that a node is lost.
func TestLostNodeHoldsLock(t *testing.T) {
	r := newRig(t)
	for _, f := range []string{"a", "b", "c"} {
		r.create(f, "contents of "+f)
	}
	r.begin(1)
	want := snapshot(t, r.dir)
	lost := journalOf(t, r.dir)
	v := lost.volumes[0]
	v.mu.Lock()
	e, err := v.newest()
	v.mu.Unlock()
	r.ok(err)
	r.ok(lockFile(e.lock, unix.F_WRLCK))
	var st unix.Stat_t
	r.ok(unix.Stat(filepath.Join(r.dir, "b"), &st))
	f, err := look(unix.AT_FDCWD, filepath.Join(r.dir, "b"))
	r.ok(err)
	half, err := v.j.disk.create(e.dir.fd, record(copying, f.id), 0)
	r.ok(err)
	defer func() { _ = half.Close() }()
	r.ok(lockFile(half, unix.F_WRLCK))

	r.j.patience = 20 * time.Millisecond
	r.unlink("a")
	r.patch("b", "x")
	if l := r.j.volumes[0].losses; len(l) != 1 || !strings.Contains(l[0], "holds the lock") {
		t.Errorf("told: %q", l)
	}
	r.j.volumes[0].forget()

	// A way back ends the waiting of those who would have more patience.
	r.j.patience = 2 * time.Second
	done := make(chan error)
	go func() { done <- r.j.Unlink(r.at("c"), 0) }()
	for r.j.mu.TryLock() { // until the call has begun
		r.j.mu.Unlock()
	}
	r.back(1, "a")
	r.ok(<-done)
	if _, err := os.Stat(filepath.Join(r.dir, "c")); err != nil {
		t.Error(err)
	}
	same(t, want, snapshot(t, r.dir))
}

// TestBusyIsNotLost has another node get the lock again and again, for longer than a lost one is
// waited for. On slow hosts with NFS, changes went on without the lock then.
func TestBusyIsNotLost(t *testing.T) {
	name := filepath.Join(t.TempDir(), lock)
	open := func() *os.File {
		f, err := os.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	busy, waiter := open(), open()
	faketime.Test(t, func(t *testing.T) {
		var j Journal
		if err := j.acquire(busy, 0); err != nil {
			t.Fatal(err)
		}
		got := make(chan error)
		go func() { got <- j.acquire(waiter, 10*time.Second) }()
		for range 60 {
			time.Sleep(time.Second)
			synctest.Wait() // the waiter sleeps, and misses the moment
			if err := errors.Join(lockFile(busy, unix.F_UNLCK), j.acquire(busy, 0)); err != nil {
				t.Fatal(err)
			}
			select {
			case err := <-got:
				t.Fatalf("the wait has ended: %v", err)
			default:
			}
		}
		if err := <-got; err != errHeld { // now it is lost
			t.Error(err)
		}
	})
}
