package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
)

// leaveFree fills the disk of dir up to some free bytes.
func leaveFree(r *rig, dir string, bytes int64) {
	f, err := os.Create(filepath.Join(dir, "filler"))
	r.ok(err)
	var st unix.Statfs_t
	r.ok(unix.Statfs(dir, &st))
	r.ok(errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, int64(st.Bavail)*st.Bsize-bytes), f.Close()))
}

func changeAtRandom(r *rig, random *rand.Rand) {
	name, text := fmt.Sprint("f", random.IntN(4)), strings.Repeat(fmt.Sprint(random.IntN(10)), 1+random.IntN(3<<20))
	switch _, err := os.Stat(filepath.Join(r.dir, name)); {
	case err != nil, random.IntN(4) == 0:
		r.create(name, text)
	case random.IntN(5) == 0:
		r.unlink(name)
	case random.IntN(2) == 0:
		r.add(name, text)
	default:
		r.patch(name, text)
	}
}

// On a full disk a rollback is whole, or changes nothing and names an amount that is enough.
func TestRefusalNamesEnoughRoom(t *testing.T) {
	refusals := 0
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			top, random := mountTmpfs(t, "size=120m"), rand.New(rand.NewPCG(seed, 0))
			r := newRigIn(t, top)
			r.limit(r.j, 0, 0)
			var want map[string]string
			for epoch := range 2 + seed%2 {
				if epoch > 0 {
					r.begin(epoch)
				}
				if epoch == 1 {
					want = snapshot(t, r.dir)
				}
				for range 5 {
					changeAtRandom(r, random)
				}
			}
			crashed := snapshot(t, r.dir)
			leaveFree(r, top, random.Int64N(1<<20))
			notes, err := r.j.Back(t.Context(), 1, "full")
			if refusal, ok := errors.AsType[*aside.RoomError](err); ok {
				if refusals++; !aside.LacksRoom(CheckRoom(t.Context(), r.j.Config, 1)) {
					t.Error("CheckRoom does not foresee the refusal")
				}
				same(t, crashed, snapshot(t, r.dir))
				leaveFree(r, top, refusal.Bytes+64<<10)
				notes, err = r.j.Back(t.Context(), 1, "with room")
			}
			if err != nil || len(notes) > 0 {
				t.Fatal(notes, err)
			}
			same(t, want, snapshot(t, r.dir))
		})
	}
	if refusals < 10 && os.Geteuid() == 0 {
		t.Errorf("only %d rollbacks were refused", refusals)
	}
}

// The end of a file is set aside within the reserve, as the rollback frees as much. Quotas of bytes and inodes count.
func TestRollbackUnderQuota(t *testing.T) {
	r := newRig(t)
	q := r.limit(r.j, 0, 0)
	r.create("log", "first")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.add("log", noise(2<<20))
	used := q.used()
	for i, limit := range []usage{{bytes: used.bytes + 1<<20}, {files: used.files + 1}} {
		q.bytes, q.files = limit.bytes, limit.files
		_, err := r.j.Back(t.Context(), 1, fmt.Sprint(i))
		if !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), []string{"need 4.4MB", "and 102 inodes free"}[i]) {
			t.Fatalf("%+v: %v", limit, err)
		}
	}
	q.bytes, q.files = used.bytes+2<<20+64<<10, 0
	r.silently(1, "with room", want)
}

// What is set aside stays on the disk while the job writes it again. With the named room the job has as much left as before.
func TestRoomForRepeatedWork(t *testing.T) {
	r := newWatchedRig(t)
	q := r.limit(r.j, 0, 0)
	r.create("a", "first")
	r.create("b", "first")
	r.begin(1)
	work := func() {
		for _, name := range []string{"a", "b", "new"} {
			r.put(name, unix.O_WRONLY|unix.O_APPEND|unix.O_CREAT, noise(2<<20))
		}
	}
	work()
	r.settle()
	const free = 3 << 20
	q.bytes = q.used().bytes + free
	_, err := r.j.Back(t.Context(), 1, "full")
	refusal, ok := errors.AsType[*aside.RoomError](err)
	if !ok {
		t.Fatal(err)
	}
	q.bytes = q.used().bytes + refusal.Bytes
	r.back(1, "with room")
	r.j.AwaitBackground()
	if work(); q.bytes-q.used().bytes < free-64<<10 {
		t.Errorf("%d bytes are left", q.bytes-q.used().bytes)
	}
}

// The disk fills up at every step of a playback over two epochs.
func TestDiskFillsDuringPlayback(t *testing.T) {
	for at, stopped := 1, true; stopped; at++ {
		r := newRig(t)
		r.create("log", "first")
		r.create("old", "kept")
		r.begin(1)
		want := snapshot(t, r.dir)
		r.rename("old", "moved")
		r.begin(2)
		r.add("log", "second")
		r.mkdir("new")
		r.create("new/file", "text")
		steps := 0
		r.j.Env.Disk.Before = func(op string) error {
			if op == "unlink" || op == "rmdir" {
				return nil
			}
			if steps++; steps >= at {
				return unix.EDQUOT
			}
			return nil
		}
		notes, err := r.j.Back(t.Context(), 1, "full")
		r.j.AwaitBackground()
		if r.j.Env.Disk.Before, stopped = nil, err != nil; len(notes) > 0 || stopped && !aside.LacksRoom(err) {
			t.Fatalf("step %d: %q, %v", at, notes, err)
		}
		r.silently(1, "with room", want)
	}
}

// A file that a later epoch could not restore is named by every rollback, although that epoch's journal is gone.
func TestNotesOutliveTheirEpoch(t *testing.T) {
	r := newRig(t)
	r.j.Env.AsideLimit = 1
	r.create("log", "first")
	r.begin(1)
	r.begin(2)
	r.add("log", noise(2<<20))
	r.limit(r.j, 3<<20, 0) // no room is asked for a copy beyond the limit
	first := r.back(1, "a")
	if second := r.another().back(1, "b"); len(first) != 1 || !slices.Equal(first, second) {
		t.Errorf("first %q, then %q", first, second)
	}
}

// The second of two files outside finds no room. The next restart does not take the first for changed by others.
func TestNoRoomForFileOutside(t *testing.T) {
	h := newHolder(t, t.TempDir(), "job", unix.O_WRONLY|unix.O_APPEND, true)
	sizes := map[string]int{h.file.Name() + ".1": 10, h.file.Name() + ".2": 2 << 20}
	for name, size := range sizes {
		h.ok(os.WriteFile(name, []byte("old"), 0o600))
		if _, err := h.j.OpenOutside(At{Dir: unix.AT_FDCWD, Name: name}, name, unix.O_WRONLY|unix.O_TRUNC, 0, false); !errors.Is(err, record.ErrOutside) {
			t.Fatal("the program does not make the call itself: ", err)
		}
		h.ok(os.WriteFile(name, []byte(noise(size)), 0o600))
	}
	h.stop()
	h.start()
	q := h.limit(h.j, 3<<20, 0)
	if _, err := h.j.Back(t.Context(), 1, "full"); !aside.LacksRoom(err) {
		t.Fatal(err)
	}
	q.bytes = 0
	if notes, err := h.j.RollBack(t.Context(), 1, "with room", job.ConflictRefuse); err != nil || len(notes) > 0 {
		t.Fatal(notes, err)
	}
	for name := range sizes {
		if text, err := os.ReadFile(name); string(text) != "old" {
			t.Errorf("%s has %d bytes: %v", name, len(text), err)
		}
	}
}
