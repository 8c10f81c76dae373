package journal

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

// result is a program that replaced its result since the epoch.
func result(t *testing.T) (r *rig, want map[string]string) {
	t.Helper()
	r = newRig(t)
	r.create("result", "old")
	r.mkdir("d")
	r.create("d/f", "f")
	r.begin(1)
	want = snapshot(t, r.dir)
	r.create("tmp", "new")
	r.rename("tmp", "result")
	r.removeTree("d")
	r.begin(2)
	r.unlink("result")
	return r, want
}

// TestEndWhilePlaying has a pod end the job at each step of another pod that puts files back.
func TestEndWhilePlaying(t *testing.T) {
	r, want := result(t)
	player, moved := journalOf(t, r.dir), false
	player.Env.Disk.Before = func(op string) error {
		if moved = moved || op == "rename"; !moved {
			return nil
		}
		if err := r.j.End(); !errors.Is(err, ErrPlaying) {
			t.Errorf("end during %s: %v", op, err)
		}
		if err := Remove(r.j.Config); !errors.Is(err, ErrPlaying) {
			t.Errorf("removal during %s: %v", op, err)
		}
		return nil
	}
	if _, err := playVolume(t.Context(), player.Volumes[0], player.rollbackOf(player.Volumes[0]), 1, "a"); err != nil {
		t.Fatal(err)
	}
	r.ok(r.j.End())
	same(t, want, snapshot(t, r.dir))
}

// TestEndAfterKill has the job end after the one who put its files back was killed.
func TestEndAfterKill(t *testing.T) {
	for name, end := range map[string]func(j *Journal) error{
		"End": (*Journal).End, "Remove": func(j *Journal) error { return Remove(j.Config) },
	} {
		t.Run(name, func(t *testing.T) {
			killed := true
			for at := 1; killed; at++ {
				r, want := result(t)
				changed := snapshot(t, r.dir)
				dying := journalOf(t, r.dir)
				dying.Env.Disk.Before = killAt(at)
				_, err := dying.Back(t.Context(), 1, "a")
				killed = errors.Is(err, errKilled)
				began := !maps.Equal(changed, snapshot(t, r.dir))
				r.ok(end(r.j))
				if got := snapshot(t, r.dir); began || !maps.Equal(changed, got) {
					same(t, want, got)
				}
				if left, err := filepath.Glob(filepath.Join(r.dir, "..", record.PlacePrefix+"*")); err != nil || len(left) > 0 {
					t.Errorf("left behind: %s %v", left, err)
				}
				if t.Failed() {
					t.Fatalf("killed at step %d", at)
				}
			}
		})
	}
}

// TestEndTwice is what the nodes of a job do.
func TestEndTwice(t *testing.T) {
	r, _ := result(t)
	other := journalOf(t, r.dir)
	r.ok(r.j.End())
	r.ok(other.End())
	if _, err := os.Stat(r.j.Volumes[0].Store.Place.Path); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}

// TestEndWhileAnotherNodeEnds has a second node begin to end the job at each step of the first. It creates
// its mark in a directory that the first may have listed already.
func TestEndWhileAnotherNodeEnds(t *testing.T) {
	for at, steps := 1, 1; at <= steps; at++ {
		r, _ := result(t)
		other := journalOf(t, r.dir).Volumes[0]
		r.j.AwaitBackground()
		steps = 0
		r.j.Env.Disk.Before = func(string) error {
			if steps++; steps == at {
				if mark, err := other.Store.OpenFile(store.Playing); err == nil {
					return mark.Close()
				}
			}
			return nil
		}
		if err := r.j.End(); err != nil {
			t.Fatalf("step %d: %v", at, err)
		}
		if _, err := os.Stat(other.Store.Place.Path); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("step %d: the journals are still there (%v)", at, err)
		}
	}
}

// TestEndOnAllNodesAtOnce expects no error on any node, and nothing left.
func TestEndOnAllNodesAtOnce(t *testing.T) {
	for range 20 {
		r, _ := result(t)
		var wg sync.WaitGroup
		for _, j := range []*Journal{r.j, journalOf(t, r.dir), journalOf(t, r.dir), journalOf(t, r.dir)} {
			wg.Go(func() {
				if err := j.End(); err != nil && !errors.Is(err, ErrPlaying) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if left, err := filepath.Glob(filepath.Join(r.dir, "..", record.PlacePrefix+"*")); err != nil || len(left) > 0 {
			t.Fatalf("left behind: %s %v", left, err)
		}
	}
}

// dieOver begins the way back to epoch 1, and is killed when some files are in the journal only.
func dieOver(t *testing.T, r *rig) {
	t.Helper()
	dying, moved := journalOf(t, r.dir), 0
	dying.Env.Disk.Before = func(op string) error {
		if op == "rename" {
			moved++
		}
		if moved > 1 {
			return errKilled
		}
		return nil
	}
	before := snapshot(t, r.dir)
	if _, err := dying.Back(t.Context(), 1, "dying"); !errors.Is(err, errKilled) || maps.Equal(before, snapshot(t, r.dir)) {
		t.Fatalf("not killed in the middle: %v", err)
	}
}

// TestOnlyHalfBack has somebody go on with the files after one was killed who put them back.
func TestOnlyHalfBack(t *testing.T) {
	for name, goOn := range map[string]func(r *rig) error{
		"finish": func(r *rig) error { return r.j.Finish() },
		"forget": func(r *rig) error { return r.j.Forget(r.Context()) },
		"unknown epoch": func(r *rig) error {
			_, err := playVolume(r.Context(), r.j.Volumes[0], r.j.rollbackOf(r.j.Volumes[0]), 9, "a")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, want := result(t)
			dieOver(t, r)
			r.ok(goOn(r))
			same(t, want, snapshot(t, r.dir))
			r.create("result", "final")
			want = snapshot(t, r.dir)
			r.ok(r.j.End())
			same(t, want, snapshot(t, r.dir))
		})
	}
}

// TestRanOn is a job that began another epoch after a way back that failed.
func TestRanOn(t *testing.T) {
	r, _ := result(t)
	dieOver(t, r)
	r.begin(3)
	r.create("result", "final")
	want := snapshot(t, r.dir)
	r.ok(r.j.End())
	same(t, want, snapshot(t, r.dir))
}

// TestLostPlayer is killed while it takes over from a node that is lost, and has its lock.
func TestLostPlayer(t *testing.T) {
	r := newRig(t)
	v := r.j.Volumes[0]
	lost, err := r.j.rollbackOf(v).MarkPlaying(t.Context())
	r.ok(err)
	defer func() { _ = lost.Close() }()
	r.ok(lost.Truncate(7))
	at, stop := context.WithCancel(t.Context())
	stop() // nobody has to wait for the lock
	for step, killed := 1, true; killed; step++ {
		r.j.Env.Disk.Before = killAt(step)
		mark, err := r.j.rollbackOf(v).MarkPlaying(at)
		if killed = errors.Is(err, errKilled); !killed {
			r.ok(err)
			r.ok(mark.Close())
		}
		if st, err := os.Stat(filepath.Join(v.Store.Place.Path, store.Playing)); err != nil || st.Size() != 7 {
			t.Fatalf("killed at step %d: the epoch is forgotten: %v", step, err)
		}
	}
	r.j.Env.Disk.Before = nil
}
