package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// TestNoRoom has a job for whose memory there is no room twice: the image is the copy,
// and a rollback reads only what was written since.
func TestNoRoom(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir := newPod(t, nil, p)
	var stands atomic.Int32
	pod.cfg.Budget, pod.cfg.Hold = 1<<20, func(context.Context, bool) error { stands.Add(1); return nil }
	pod.group.cfg = pod.cfg
	pod.group.available = func(...int) int64 { return 1 << 30 }
	for e := job.Epoch(1); e <= 3; e++ {
		r, err := capture(testCtx(t), pod, e)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(r.Backing, "disk: no copy is kept") || r.Held {
			t.Fatalf("epoch %d: %q, held %v", e, r.Backing, r.Held)
		}
		keepEpoch(t, pod, dir, e)
		if left := copies(t, p); len(left) > 0 || pod.group.inUse != 0 {
			t.Fatalf("epoch %d: %v are left, and %d bytes", e, left, pod.group.inUse)
		}
		back := rollbackCompared(t, pod, e)
		if pod.group.list()[0].tracker.fd >= 0 && back.Bytes > pod.committed.procs[0].pages.bytes()/2 {
			t.Errorf("epoch %d: %d bytes were put back", e, back.Bytes)
		}
	}
	if n := stands.Load(); n != 0 {
		t.Errorf("the program was held %d times with memory free", n)
	}
}

// TestRelieve wants copies given up when others need their memory, and the next
// rollback and checkpoint as right as before.
func TestRelieve(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir := newPod(t, nil, p)
	left := int64(1 << 30)
	pod.group.available = func(...int) int64 { return left }
	for e := job.Epoch(1); e <= 4; e++ {
		checkpoint(t, pod, dir, e)
		if err := pod.Prepare(testCtx(t)); err != nil {
			t.Fatal(err)
		}
		before := pod.group.inUse
		if left = 2 * before; e%2 == 0 {
			left = before / 5
		}
		if _, err := pod.Relieve(dir, time.Minute); err != nil {
			t.Fatal(err)
		}
		if now := pod.group.inUse; e%2 == 1 && now != before || e%2 == 0 && now > before/2 {
			t.Errorf("epoch %d: copies took %d bytes, and take %d", e, before, now)
		}
		if left = 0; e == 4 { // nothing stays
			if _, err := pod.Relieve(dir, time.Minute); err != nil || pod.group.inUse != 0 {
				t.Errorf("%v, %d bytes are kept", err, pod.group.inUse)
			}
		}
		left = 1 << 30
		rollbackCompared(t, pod, e)
	}
}

// TestSpareOfGrowingProgram: a program takes the memory that was free when its spare copy was
// begun. That copy once stayed, and the kernel killed the program.
func TestSpareOfGrowingProgram(t *testing.T) {
	p := start(t, build(t, "big"), "96", "1")
	pod, dir := newPod(t, nil, p)
	checkpoint(t, pod, dir, 1)
	kept := pod.group.inUse
	looks := 0
	pod.group.available = func(...int) int64 {
		if looks++; looks > 2 { // the budget, and the first piece
			return 100 << 20
		}
		return 1 << 30
	}
	if err := pod.Prepare(testCtx(t)); !errors.Is(err, ErrBudget) || pod.group.inUse != kept {
		t.Errorf("%v; copies took %d bytes, and take %d", err, kept, pod.group.inUse)
	}
}

func TestPressure(t *testing.T) {
	const mb, ms = 1 << 20, time.Millisecond
	for _, c := range []struct {
		inUse, available int64
		ranks            int
		crowds           bool
		again            time.Duration
	}{
		{500, 40000, 1, false, lookMost},
		{500, 8192, 1, false, 250 * ms},
		{500, 8192, 4, false, 125 * ms},
		{140, 300, 1, false, lookLeast},
		{140, 130, 1, true, lookLeast}, // a rank takes that between two looks
		{5, 130, 1, false, lookSmall},
		{256000, 32768, 64, true, 125 * ms},
	} {
		if crowds, again := pressure(c.inUse*mb, c.available*mb, c.ranks); crowds != c.crowds || again != c.again {
			t.Errorf("%+v: %v, %v", c, crowds, again)
		}
	}
}

// TestSqueeze: ranks stand still before memory is used up, and go on when twice the margin is there again.
func TestSqueeze(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		begin, available, forked int64
		running, standing        bool // whether such ranks have to stand
	}{
		{1000, 1000, 0, false, false},
		{1000, 400, 0, false, true},
		{1000, 249, 0, true, true}, // they have grown
		{1000, 1000, 5000, false, false},
		{1000, 700, 5000, false, true},
		{1000, 450, 5000, true, true},
		{120, 120, 480, true, true}, // they once ran, and took the rest between two looks
		{300, 300, 200, false, true},
		{300, 300, 100, false, false}, // all second versions fit
		{10, 10, 0, true, true},
		{10, 200, 0, false, false},
	} {
		s := squeeze{begin: c.begin * mb, burst: 400 * mb}
		if r, st := s.stand(false, c.available*mb, c.forked*mb), s.stand(true, c.available*mb, c.forked*mb); r != c.running || st != c.standing {
			t.Errorf("%+v: %v, %v", c, r, st)
		}
	}
}

// TestHeldBeforeItRuns: a program that could fill the free memory between two looks is held while it is
// still frozen. It was once held after the first look, and the kernel had killed it by then.
func TestHeldBeforeItRuns(t *testing.T) {
	p := start(t, build(t, "big"), "48", "1")
	pod, dir := newPod(t, nil, p)
	var told []string
	pod.cfg.Budget, pod.cfg.Hold = 1<<20, func(_ context.Context, stand bool) error {
		st, err := proc.ReadStatus(p.pid())
		told = append(told, fmt.Sprintf("stand %v, frozen %v", stand, err == nil && st.TracerPid != 0))
		return nil
	}
	pod.group.cfg = pod.cfg
	pod.group.available = func(...int) int64 { return 100 << 20 }
	checkpoint(t, pod, dir, 1)
	if want := []string{"stand true, frozen true", "stand false, frozen false"}; !slices.Equal(told, want) {
		t.Errorf("told %q", told)
	}
}

// TestBrake: whatever happens, ranks that were held go on at the end.
func TestBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var short atomic.Bool
		stand := func(bool) bool { return short.Load() }
		var told []bool
		var fail atomic.Int32
		hold := func(_ context.Context, stand bool) error {
			if fail.Load() > 0 {
				fail.Add(-1)
				return context.DeadlineExceeded
			}
			told = append(told, stand)
			return nil
		}
		b := startBrake(hold, stand, zerolog.Nop())
		time.Sleep(time.Second)
		short.Store(true)
		time.Sleep(time.Second)
		fail.Store(3)
		b.release()
		if len(told) != 2 || !told[0] || told[1] {
			t.Errorf("told %v", told)
		}
		told = nil
		fail.Store(1) // the order to stand still may have arrived all the same
		b = startBrake(hold, stand, zerolog.Nop())
		time.Sleep(time.Second)
		b.release()
		if len(told) != 1 || told[0] {
			t.Errorf("after an order that failed: told %v", told)
		}
	})
}
