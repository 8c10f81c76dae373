package journal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

var errKilled = errors.New("killed")

// storm is a job on several nodes, which share a directory.
type storm struct {
	*testing.T
	dir    string
	actors []*Actor
}

func newStorm(t *testing.T, dir string, seed uint64, actors int) *storm {
	t.Helper()
	s := &storm{T: t, dir: dir}
	for i := range actors {
		a := NewActor(openJournal(t, Config{Dirs: []string{dir}, Key: "test", Block: 16}), dir, seed, uint64(i))
		t.Cleanup(func() { _ = a.Close() })
		a.j.Volumes[0].Store.Remote = seed%2 == 1 // the ways of a file system of the network
		if seed%4 > 1 {                           // small files are treated as large ones
			a.j.Env.Quick = 0
		}
		s.actors = append(s.actors, a)
	}
	return s
}

// blow has all actors make some changes at once.
func (s *storm) blow(steps int) {
	var wg sync.WaitGroup
	for _, a := range s.actors {
		wg.Go(func() { a.Act(steps) })
	}
	wg.Wait()
}

func (s *storm) begin(e uint64) map[string]string {
	s.Helper()
	for _, a := range s.actors {
		if notes, err := a.Begin(s.Context(), epochOf(e)); err != nil || len(notes) > 0 {
			s.Fatal(err, notes)
		}
	}
	return snapshot(s.T, s.dir)
}

func (s *storm) back(e uint64, claim string) {
	s.Helper()
	var wg sync.WaitGroup
	for _, a := range s.actors {
		wg.Go(func() {
			if notes, err := a.Back(s.Context(), epochOf(e), claim); err != nil || len(notes) > 0 {
				s.Error(err, notes)
			}
		})
	}
	wg.Wait()
}

// seeds is how often something random is tried.
func seeds(n int) int {
	if s, err := strconv.Atoi(os.Getenv("LAM_TEST_SEEDS")); err == nil {
		return s
	}
	if testing.Short() {
		return n / 4
	}
	return n
}

// TestStorm has several nodes change few names at once, with two epochs on top of each
// other, and everything rolled back to the newer one, and then to the older one twice. Nodes die over each.
func TestStorm(t *testing.T) {
	tier.Engine(t)
	for seed := range seeds(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "work")
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			s := newStorm(t, dir, uint64(seed), 4)
			s.blow(30)
			first := s.begin(1)
			s.blow(30)
			second := s.begin(2)
			for i, to := range []uint64{2, 2, 1, 1} {
				s.blow(30)
				for n := range 3 { // nodes that die over it
					dying := journalOf(t, dir)
					dying.Env.Disk.Before = killAt(1 + s.actors[0].rnd.IntN(150))
					_, err := dying.Back(t.Context(), epochOf(to), fmt.Sprint(i, "dying", n))
					if err != nil && !errors.Is(err, errKilled) {
						t.Fatal(err)
					}
				}
				s.back(to, fmt.Sprint(i))
				same(t, map[uint64]map[string]string{1: first, 2: second}[to], snapshot(t, dir))
				if t.Failed() {
					t.Fatalf("after the way back %d, to epoch %d", i, to)
				}
			}
		})
	}
}

// TestKilledAnywhere ends playback at every one of its steps, and begins it anew.
func TestKilledAnywhere(t *testing.T) {
	tier.Engine(t)
	for name, p := range patterns() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			step := tier.Pick(1, 2)
			if testing.Short() {
				step = 4
			}
			killed := true
			for at := 1; killed; at += step {
				killed = killOnce(t, p.before, p.after, at)
			}
		})
	}
}

// killAt ends a process at its nth step: none follows.
func killAt(n int) func(string) error {
	var steps atomic.Int64
	return func(string) error {
		if steps.Add(1) >= int64(n) {
			return errKilled
		}
		return nil
	}
}

func killOnce(t *testing.T, before, after func(r *rig), at int) (killed bool) {
	t.Helper()
	r := newRig(t)
	before(r)
	r.begin(1)
	want := snapshot(t, r.dir)
	r.create("between", "epochs")
	r.begin(2)
	after(r)
	dying := journalOf(t, r.dir)
	dying.Env.Disk.Before = killAt(at)
	_, err := dying.Back(context.Background(), 1, "first")
	if killed = errors.Is(err, errKilled); !killed && err != nil {
		t.Fatal(err)
	}
	if killed {
		r.back(1, "second")
	}
	same(t, want, snapshot(t, r.dir))
	if t.Failed() {
		t.Fatalf("killed at step %d", at)
	}
	return killed
}
