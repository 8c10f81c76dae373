package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// TestEaseTakesNothingFromOthers has the disk nearly full while another node uses the
// journal.
func TestEaseTakesNothingFromOthers(t *testing.T) {
	r := newRig(t)
	other := journalOf(t, r.dir).Volumes[0]
	v, q := r.j.Volumes[0], r.limit(r.j, 0, 0)
	r.create("old", noise(2<<20))
	r.begin(1)
	want := snapshot(t, r.dir)
	r.unlink("old")
	q.bytes, r.j.Env.Patience = 2<<20, 0

	r.ok(os.Truncate(vfs.PathIn(other.Store.Place.FD, store.Playing), 1))
	v.Store.Space.Ease()
	if notes := r.back(1, "a"); len(notes) > 0 {
		t.Errorf("given up: %q", notes)
	}
	same(t, want, snapshot(t, r.dir))
}

// TestEmptiedOnServer is a large file that a program of another node may have open.
func TestEmptiedOnServer(t *testing.T) {
	r := newRig(t)
	r.create("a", "contents")
	r.begin(1)
	r.j.Env.Quick, r.j.Volumes[0].Store.Remote = 0, true
	was, err := vfs.Look(unix.AT_FDCWD, r.dir+"/a")
	r.ok(err)
	r.create("a", "")
	if is, err := vfs.Look(unix.AT_FDCWD, r.dir+"/a"); err != nil || is.ID != was.ID {
		t.Errorf("another file has its name: %v", err)
	}
}

// TestGivenUpFileWasReplaced: the new version is the only one when the old one had to go.
func TestGivenUpFileWasReplaced(t *testing.T) {
	r := newRig(t)
	q := r.limit(r.j, 0, 0)
	r.create("state", noise(2<<20))
	r.begin(1)
	r.create("tmp", noise(1<<20)+"new")
	r.rename("tmp", "state")
	r.begin(2)
	r.ok(r.j.Chmod(r.at("state"), 0o640, 0))
	q.bytes = 4 << 20
	r.j.Volumes[0].Store.Space.Ease()
	for _, claim := range []string{"a", "b"} {
		if notes := r.back(1, claim); len(notes) != 2 {
			t.Errorf("notes: %q", notes)
		}
		if b, err := os.ReadFile(filepath.Join(r.dir, "state")); err != nil || !strings.HasSuffix(string(b), "new") {
			t.Errorf("%d bytes are left of the new version: %v", len(b), err)
		}
	}
}

// share is a quota on all that is in a directory, as a file server would count it.
type share struct {
	dir          string
	bytes, files int64 // 0: no limit
	err          error
}

func (*share) Find() {}

// usage is what files take of a share.
type usage struct{ bytes, files int64 }

func (s *share) used() (sum usage) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(s.dir, func(name string, _ fs.DirEntry, _ error) error {
		var st unix.Stat_t
		if unix.Lstat(name, &st) == nil && !seen[st.Ino] {
			seen[st.Ino], sum = true, usage{sum.bytes + st.Blocks*512, sum.files + 1}
		}
		return nil
	})
	return sum
}

func (s *share) Left() (quota.Room, error) {
	r, used := quota.Unlimited(), s.used()
	if s.bytes > 0 {
		r.Bytes = quota.Limit{Free: max(0, s.bytes-used.bytes), All: s.bytes}
	}
	if s.files > 0 {
		r.Files = quota.Limit{Free: max(0, s.files-used.files), All: s.files}
	}
	return r, s.err
}

// limit gives a journal a quota. From now on it looks at the room only when a change makes it.
func (r *rig) limit(j *Journal, bytes, files int64) *share {
	stopPeriodicChecks(j)
	s := &share{dir: filepath.Dir(r.dir), bytes: bytes, files: files}
	j.Volumes[0].Store.Space.Quota = s
	return s
}

// TestQuota has programs that stay below their quota when they are alone. They are faster than
// any watch, and two nodes share it.
func TestQuota(t *testing.T) {
	state := noise(2 << 20)
	for name, c := range map[string]struct {
		bytes, files int64
		step         func(r *rig, name string, check func())
		told         string
	}{
		"replaced": {bytes: 7 << 20, told: "could not be kept: the quota was nearly used up", step: func(r *rig, name string, check func()) {
			r.create(name+".new", state)
			check()
			r.rename(name+".new", name)
		}},
		"emptied": {bytes: 5 << 20, told: "could not be kept: the quota was nearly used up", step: func(r *rig, name string, _ func()) {
			r.create(name, state)
		}},
		"removed": {bytes: 5 << 20, told: "could not be kept: the quota was nearly used up", step: func(r *rig, name string, _ func()) {
			r.unlink(name)
			r.create(name, state)
		}},
		"changed in place": {bytes: 5 << 20, told: "the quota was nearly used up, and a copy takes 2", step: func(r *rig, name string, _ func()) {
			r.patch(name, "x")
		}},
		"enough for all": {bytes: 64 << 20, step: func(r *rig, name string, _ func()) { r.create(name, state) }},
		"many small": {bytes: 20 << 20, told: "/work do not go back if a node dies: the quota", step: func(r *rig, name string, _ func()) {
			for i := range 10 {
				r.create(fmt.Sprint(name, i), state[:512<<10])
			}
		}},
		"many names": {files: 2400, told: "/work do not go back if a node dies: the quota", step: func(r *rig, name string, _ func()) {
			for i := range 500 {
				r.create(fmt.Sprint(name, i), "x")
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			a := newRig(t)
			b := &rig{t, a.dir, journalOf(t, a.dir)}
			a.limit(a.j, c.bytes, c.files)
			q := b.limit(b.j, c.bytes, c.files)
			check := func() {
				if used := q.used(); c.bytes > 0 && used.bytes > c.bytes || c.files > 0 && used.files > c.files {
					t.Fatalf("the program has met its quota: %+v", used)
				}
			}
			a.create("a", state)
			b.create("b", state)
			var told []string
			for n := job.Epoch(1); n <= 4; n++ {
				for _, r := range []*rig{a, b} {
					notes, err := r.j.Begin(t.Context(), n, max(1, n-1), nil)
					r.ok(errors.Join(err, r.j.Drop(n-1)))
					r.j.AwaitBackground()
					told = append(told, notes...)
				}
				c.step(a, "a", check)
				check()
				c.step(b, "b", check)
				check()
			}
			if all := strings.Join(told, "\n"); !strings.Contains(all, c.told) || c.told == "" && all != "" {
				t.Errorf("told: %q", told)
			}
		})
	}
}

// TestAllGivenUp: nobody returns to a journal that was given up, nobody makes it anew, and the
// next epoch that has room goes back again.
func TestAllGivenUp(t *testing.T) {
	r := newRig(t)
	late := journalOf(t, r.dir)
	q := r.limit(r.j, 0, 0)
	r.create("a", "1")
	r.begin(1)
	r.create("a", "2")
	r.begin(2)
	r.create("a", "3")
	q.files = q.used().files + 1
	r.j.Volumes[0].Store.Space.Ease()
	if left := q.files - q.used().files; left < 20 {
		t.Errorf("room for %d files", left)
	}
	q.files = 0
	if _, err := late.Begin(t.Context(), 2, 0, nil); !errors.Is(err, store.ErrVoid) {
		t.Errorf("a node that is late with the epoch: %v", err)
	}
	r.create("a", "4")
	for to := job.Epoch(1); to <= 2; to++ {
		if _, err := r.j.Back(t.Context(), to, fmt.Sprint(to)); !errors.Is(err, ErrUnknownEpoch) {
			t.Errorf("back to epoch %d: %v", to, err)
		}
	}
	if notes, err := r.j.Begin(t.Context(), 3, 0, nil); err != nil || len(notes) != 1 {
		t.Fatalf("notes %q: %v", notes, err)
	}
	want := snapshot(t, r.dir)
	r.create("a", "5")
	r.back(3, "x")
	same(t, want, snapshot(t, r.dir))
}

// TestRoomAfterTheWayBack: the journal gives way before the next epoch, too.
func TestRoomAfterTheWayBack(t *testing.T) {
	r := newRig(t)
	q := r.limit(r.j, 3<<20, 0)
	r.create("a", noise(2<<20))
	r.begin(1)
	r.back(1, "x")
	r.unlink("a")
	if used := q.used(); used.bytes >= 1<<20 {
		t.Errorf("%+v are in use", used)
	}
}

// TestUnseenQuota is named once, when much was kept.
func TestUnseenQuota(t *testing.T) {
	r := newRig(t)
	r.limit(r.j, 0, 0).err = errors.New("nobody tells")
	v := r.j.Volumes[0]
	v.Store.Remote = true
	for _, want := range []int{0, 1, 0} {
		v.Store.Space.Added.Add(60<<20, 1)
		v.Store.Space.Ease()
		if told := v.Store.Report.Take(); len(told) != want || want > 0 && !strings.HasSuffix(told[0], "leave room for that, as nobody tells") {
			t.Errorf("told: %q", told)
		}
	}
}

// TestInUse: the watch gives up nothing that a restart or a recovery is about to need.
func TestInUse(t *testing.T) {
	r := newRig(t)
	other := journalOf(t, r.dir)
	r.limit(other, 0, 0)
	is := func(want bool, when string) {
		t.Helper()
		if other.Volumes[0].IsInUse() != want {
			t.Errorf("in use %s: %v", when, !want)
		}
	}
	r.create("a", "1")
	r.begin(1)
	is(false, "before a restart")
	for _, claim := range []string{"x", "y"} {
		r.create("a", "2")
		r.ok(other.Flush(t.Context(), noWriters))
		is(false, "after Flush")
		r.j.Env.Disk.Before = func(op string) error {
			if op == "truncate" { // the claim is made, and no file is back yet
				r.j.Env.Disk.Before = nil
				_, err := other.Back(t.Context(), 1, claim)
				r.ok(err)
				is(false, "while another node plays")
			}
			return nil
		}
		r.back(1, claim)
		r.j.AwaitBackground() // for what uses the disk in the background
		is(true, "when the files are back")
	}
}

// TestGivenUpUnderTheWayBack has the witness give all up just as another process wants to go
// back: that must not pass for a success. The process that begins epochs hears of losses, too.
func TestGivenUpUnderTheWayBack(t *testing.T) {
	r := newRig(t)
	q := r.limit(r.j, 3<<20, 0)
	command, err := Find(r.j.Config)
	r.ok(err)
	defer func() { r.ok(command.Close()) }()
	begin := func(n job.Epoch, want string) {
		t.Helper()
		notes, err := command.Begin(t.Context(), n, 0, nil)
		if all := strings.Join(notes, ""); err != nil || !strings.Contains(all, want) {
			t.Errorf("notes %q: %v", notes, err)
		}
	}
	r.create("a", noise(2<<20))
	begin(1, "")
	r.unlink("a")
	begin(2, "/work/a could not be kept")
	command.Env.Disk.Before = func(op string) error {
		if op == "create" { // the mark
			command.Env.Disk.Before, q.files = nil, 1
			r.j.Volumes[0].Store.Space.Ease()
		}
		return nil
	}
	if notes, err := command.Back(t.Context(), 2, "x"); err != nil || len(notes) != 1 || !strings.Contains(notes[0], "/work stay as they are") {
		t.Errorf("the way back: %q, %v", notes, err)
	}
	begin(3, "/work do not go back")
}
