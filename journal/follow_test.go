package journal

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// following returns a job, as seen from its own directory and from another one.
func following(t *testing.T, other string) (own, there *rig) {
	t.Helper()
	own = newRig(t)
	own.j.Config.Follow = true
	return own, &rig{t, other, own.j}
}

// silentlyBelow is silently for a followed directory. Those may keep their times, as others work there, too.
func (r *rig) silentlyBelow(e uint64, claim string, want map[string]string) {
	r.Helper()
	if notes := r.back(e, claim); len(notes) > 0 {
		r.Errorf("notes: %q", notes)
	}
	got := snapshot(r.T, r.dir)
	for _, files := range []map[string]string{want, got} {
		for name, text := range files {
			if strings.HasPrefix(text, "mode 4") {
				files[name] = inodeAndTimes.ReplaceAllString(text, "")
			}
		}
	}
	same(r.T, want, got)
}

// eachPattern has every pattern rolled back twice, in a directory that start returns.
func eachPattern(t *testing.T, start func(t *testing.T) *rig) {
	t.Helper()
	for name, p := range patterns() {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			p.before(r)
			r.begin(1)
			want := snapshot(t, r.dir)
			for _, claim := range []string{"a", "b"} {
				p.after(r)
				r.silentlyBelow(1, claim, want)
			}
		})
	}
}

func TestPatternsInAnotherDirectory(t *testing.T) {
	eachPattern(t, func(t *testing.T) *rig {
		t.Helper()
		_, there := following(t, t.TempDir())
		return there
	})
}

// The first change on another file system comes after two epochs, and a spare rolls it back.
func TestFollowsToAnotherMount(t *testing.T) {
	mount := mountTmpfs(t, "size=64m")
	own, there := following(t, filepath.Join(mount, "run"))
	own.ok(os.Mkdir(there.dir, 0o755))
	own.ok(os.WriteFile(there.at("state").Name, []byte("1"), 0o644))
	want := snapshot(t, there.dir)
	own.begin(1)
	own.begin(2)
	there.create("next", "2")
	there.rename("next", "state")
	own.begin(3)
	there.add("state", "3")

	spare := &rig{t, there.dir, journalWith(t, own.j.Config)}
	spare.silentlyBelow(1, "a", want)
	if got := FollowedDirs(own.j.Config); !slices.Equal(got, []string{mount}) {
		t.Errorf("followed: %q", got)
	}
	own.ok(own.j.Close())
	own.ok(spare.j.End())
	if items, err := aside.Find(filepath.Dir(own.dir)); err != nil || len(items) == 0 {
		t.Errorf("what was set aside is not found from beside the job's directory: %v", err)
	}
	if left, err := os.ReadDir(mount); err != nil || slices.ContainsFunc(left, func(d os.DirEntry) bool { return strings.HasPrefix(d.Name(), record.PlacePrefix) }) {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestLostJournalOfAnotherMountIsNamed(t *testing.T) {
	own, there := following(t, mountTmpfs(t, "size=8m"))
	own.begin(1)
	there.create("a", "new")
	place := own.j.Volumes[1].Store.Place.Path
	own.ok(own.j.Close())
	own.ok(os.RemoveAll(place))
	if got, err := Conflicts(own.j.Config, 1); err != nil || len(got) != 1 || got[0].Path != place {
		t.Errorf("conflicts %v, %v", got, err)
	}
	if notes := (&rig{t, own.dir, journalWith(t, own.j.Config)}).back(1, "a"); len(notes) != 1 {
		t.Errorf("notes %q", notes)
	}
}

// movingHandles imitates BeeGFS, whose handles contain the parent directory.
func movingHandles(dir int, name string) (vfs.ID, int, error) {
	id, mount, err := vfs.Identify(dir, name)
	if at, _ := vfs.PathOf(dir); id != vfs.Nothing {
		id += vfs.ID(vfs.Digest(filepath.Dir(filepath.Join(at, name))))
	}
	return id, mount, err
}

func TestHandlesThatChangeAtARename(t *testing.T) {
	eachPattern(t, func(t *testing.T) *rig {
		t.Helper()
		r := &rig{T: t, dir: filepath.Join(t.TempDir(), "work")}
		r.ok(os.Mkdir(r.dir, 0o755))
		var err error
		j := newJournal(Config{Dirs: []string{r.dir}, Key: "test", Block: 16}, false)
		j.Env.Handles = movingHandles
		r.j, err = open(j)
		r.ok(err)
		t.Cleanup(func() { r.ok(r.j.Close()) })
		if ids, err := vfs.ReadLink(r.j.Volumes[0].Store.Place.FD, "ids"); ids != "inode" {
			t.Fatalf("the probe chose %q, %v", ids, err)
		}
		return r
	})
}

// One log for each rank, on a file server.
func TestThousandsOfOpenFiles(t *testing.T) {
	const n = 2000
	r := newRig(t)
	r.j.Volumes[0].Store.Remote = true
	var logs []*os.File
	var writers []Writer
	for i := range n {
		f, err := os.OpenFile(r.at(strconv.Itoa(i)).Name, unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND, 0o644)
		r.ok(err)
		t.Cleanup(func() { _ = f.Close() })
		logs, writers = append(logs, f), append(writers, Writer{File: procfs.OwnFD(int(f.Fd())), Append: true})
	}
	if notes, err := r.j.Begin(t.Context(), 1, 0, writers); err != nil || len(notes) > 0 {
		t.Fatal(notes, err)
	}
	want := snapshot(t, r.dir)
	for i := 0; i < n; i += 100 {
		_, err := logs[i].WriteString("line")
		r.ok(err)
	}
	r.silently(1, "a", want)
}

// Python leaves a cache in the code that a job has copied. If the copy stayed, cp -r would copy into it.
func TestCacheGoesWithANewDirectory(t *testing.T) {
	_, r := following(t, t.TempDir())
	r.begin(1)
	want := snapshot(t, r.dir)
	r.mkdir("run")
	r.create("run/model.py", "code")
	r.mkdir("run/__pycache__")
	r.create("run/__pycache__/model.pyc", "compiled")
	r.silentlyBelow(1, "a", want)
}

func TestDirectoryWithTwoPaths(t *testing.T) {
	for first := range 2 {
		paths := []string{filepath.Join(mountTmpfs(t, "size=8m"), "project"), t.TempDir()}
		own, a := following(t, paths[first])
		b := &rig{t, paths[1-first], own.j}
		own.ok(os.Mkdir(paths[0], 0o755))
		own.ok(unix.Mount(paths[0], paths[1], "", unix.MS_BIND, ""))
		unmountLater(t, paths[1])
		own.j.Volumes[0].Store.Cloneless.Store(true) // as tmpfs is
		a.create("log", "old")
		a.create("table", noise(4000))
		own.begin(1)
		a.add("log", "a")
		b.add("log", "b")
		b.update("table").write(100, "b")
		a.update("table").write(100, "a")
		a.mkdir("new")
		b.rename("new", "done")
		notes := own.back(1, "a")
		log, _ := os.ReadFile(a.at("log").Name)
		table, _ := os.ReadFile(a.at("table").Name)
		if _, err := os.Stat(a.at("done").Name); !vfs.Absent(err) || len(notes) > 0 || string(log) != "old" || string(table) != noise(4000) {
			t.Errorf("first by %s: log %q, notes %q, directory: %v", a.dir, log, notes, err)
		}
	}
}

func TestTimeOfFollowedDirectory(t *testing.T) {
	_, r := following(t, t.TempDir())
	old := time.Unix(1e9, 0)
	restored := map[string]bool{"own": true, "recreated": true, "added": false, "removed": false, "replaced": false}
	for dir := range restored {
		r.mkdir(dir)
		r.create(dir+"/empty", "")
		r.create(dir+"/data", "old")
		r.ok(os.Chtimes(r.at(dir).Name, old, old))
	}
	r.begin(1)
	for _, claim := range []string{"a", "b"} {
		for dir := range restored {
			r.unlink(dir + "/empty")
		}
		r.create("own/new", "new")
		r.unlink("recreated/data")
		r.ok(r.j.Unlink(r.at("recreated"), unix.AT_REMOVEDIR))
		if claim == "a" { // somebody else
			r.ok(os.WriteFile(r.at("added/theirs").Name, nil, 0o644))
			r.ok(os.Rename(r.at("removed/data").Name, r.at("replaced/data").Name))
		}
		r.back(1, claim)
		for dir, want := range restored {
			st, err := os.Stat(r.at(dir).Name)
			if r.ok(err); st.ModTime().Equal(old) != want {
				t.Errorf("rollback %s: %s has the time %v", claim, dir, st.ModTime())
			}
		}
	}
}
