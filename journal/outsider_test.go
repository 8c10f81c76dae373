package journal

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
)

const (
	appendFlags  = unix.O_WRONLY | unix.O_CREAT | unix.O_APPEND
	rewriteFlags = unix.O_WRONLY | unix.O_CREAT | unix.O_TRUNC
)

// watchedRig is a job whose closes are watched, in a directory that an outsider uses too.
type watchedRig struct {
	*rig
	cfg Config

	mu   sync.Mutex
	open map[*os.File]Writer
}

func newWatchedRig(t *testing.T) *watchedRig {
	dir := filepath.Join(t.TempDir(), "work")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return startJob(t, Config{Dirs: []string{dir}, Key: "test", Block: 16})
}

func startJob(t *testing.T, cfg Config) *watchedRig {
	r := &watchedRig{rig: &rig{T: t, dir: cfg.Dirs[0]}, cfg: cfg, open: map[*os.File]Writer{}}
	r.start()
	t.Cleanup(r.die)
	return r
}

func (r *watchedRig) start() {
	var err error
	r.j, err = Open(r.cfg)
	r.ok(err)
	r.j.Volumes[0].Store.Cloneless.Store(true) // writes are announced, whatever the file system
	r.j.WatchCloses(r.writers)
}

func (r *watchedRig) writers() (all []Writer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.open {
		all = append(all, w)
	}
	return all
}

// hold opens a file as the witness does.
func (r *watchedRig) hold(name string, flags int) *os.File {
	announce := flags&unix.O_RDWR != 0
	fd, err := r.j.open(r.at(name), flags, 0o644, &announce)
	r.ok(err)
	f := os.NewFile(uintptr(fd), name)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open[f] = Writer{File: procfs.OwnFD(fd), Append: flags&unix.O_APPEND != 0, Update: announce, Announced: announce}
	return f
}

func (r *watchedRig) write(f *os.File, text string) {
	if r.open[f].Announced {
		at, err := f.Seek(0, 1)
		r.ok(errors.Join(err, r.j.NoteWrite(int(f.Fd()), at, int64(len(text)))))
	}
	_, err := f.WriteString(text)
	r.ok(err)
}

func (r *watchedRig) release(f *os.File) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, f)
	r.ok(f.Close())
}

// settle stands for the milliseconds in which closes are recorded.
func (r *watchedRig) settle() {
	defer r.j.Share()()
	for _, v := range r.j.Volumes {
		v.InEpoch(func(e *record.Epoch) { e.Watcher.Settle() })
	}
}

// die ends the node: its last closes are not seen.
func (r *watchedRig) die() {
	r.ok(r.j.Close())
	for f := range r.open {
		r.release(f)
	}
}

func (r *watchedRig) stop() {
	r.die()
	r.ok(RecordStop(r.cfg))
}

func (r *watchedRig) resume(e job.Epoch, on job.OnConflict) ([]job.Note, error) {
	r.die()
	r.start()
	return r.j.RollBack(r.Context(), e, rand.Text(), on)
}

func (r *watchedRig) path(name string) string { return filepath.Join(r.dir, name) }

// outsider writes to a file without the journal.
func (r *watchedRig) outsider(name string, flags int, text string) {
	r.settle()
	f, err := os.OpenFile(r.path(name), flags, 0o644)
	r.ok(err)
	_, err = f.WriteString(text)
	r.ok(errors.Join(err, f.Close()))
	r.settle()
}

func (r *watchedRig) replace(name, text string) {
	r.outsider("edited", rewriteFlags, text)
	r.ok(os.Rename(r.path("edited"), r.path(name)))
}

func (r *watchedRig) files() map[string]string {
	all := map[string]string{}
	r.ok(filepath.WalkDir(r.dir, func(p string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			var text []byte
			text, err = os.ReadFile(p)
			all[strings.TrimPrefix(p, r.dir+"/")] = string(text)
		}
		return err
	}))
	return all
}

// setAside returns "NAME:CONTENTS" for each item, sorted.
func (r *watchedRig) setAside() (all []string) {
	for _, dir := range AsideDirs(r.cfg) {
		items, err := aside.List(dir)
		r.ok(err)
		for _, it := range items {
			text, err := os.ReadFile(it.File)
			r.ok(err)
			all = append(all, strings.TrimPrefix(it.Path, r.dir+"/")+":"+string(text))
		}
	}
	slices.Sort(all)
	return all
}

func differs(notes []job.Note) (texts []string) {
	for _, n := range notes {
		if n.Kind != job.NoteInfo {
			texts = append(texts, n.Text)
		}
	}
	return texts
}

type tree = map[string]string

// TestOutsiderAndRecovery begins with the file a, which holds "old".
func TestOutsiderAndRecovery(t *testing.T) {
	for name, c := range map[string]struct {
		held  int // flags with which a is open at the epoch
		act   func(r *watchedRig, a *os.File)
		want  tree
		named string   // in a note that makes the job fail
		aside []string // after the job's end
	}{
		"open for update, edited in place": {held: unix.O_RDWR, want: tree{"a": "edit"}, act: func(r *watchedRig, _ *os.File) {
			r.outsider("a", rewriteFlags, "edit")
		}},
		"open for update, replaced": {held: unix.O_RDWR, want: tree{"a": "edit"}, act: func(r *watchedRig, _ *os.File) {
			r.replace("a", "edit")
		}},
		"opened for update later, edited": {want: tree{"a": "edit"}, act: func(r *watchedRig, _ *os.File) {
			r.release(r.hold("a", unix.O_RDWR))
			r.outsider("a", rewriteFlags, "edit")
		}},
		"edited before the job's first write": {held: unix.O_RDWR, want: tree{"a": "Jdit"}, named: "/a ", act: func(r *watchedRig, a *os.File) {
			r.outsider("a", rewriteFlags, "edit")
			r.write(a, "J")
		}},
		"only renamed by the job": {want: tree{"a": "old+x"}, act: func(r *watchedRig, _ *os.File) {
			r.rename("a", "b")
			r.outsider("b", appendFlags, "+x")
		}},
		"appended to after the job": {want: tree{"a": "old+j+x"}, named: "/a ", act: func(r *watchedRig, _ *os.File) {
			r.add("a", "+j")
			r.outsider("a", appendFlags, "+x")
		}},
		"appended to between the job's lines": {want: tree{"a": "old+j+x+j"}, named: "/a ", act: func(r *watchedRig, _ *os.File) {
			r.add("a", "+j")
			r.outsider("a", appendFlags, "+x")
			r.add("a", "+j")
		}},
		"appended to before the job": {want: tree{"a": "old+x"}, aside: []string{"a:+j"}, act: func(r *watchedRig, _ *os.File) {
			r.outsider("a", appendFlags, "+x")
			r.add("a", "+j")
		}},
		"appended to while open": {held: appendFlags, want: tree{"a": "old+j+x"}, named: "/a ", act: func(r *watchedRig, a *os.File) {
			r.write(a, "+j")
			r.outsider("a", appendFlags, "+x")
		}},
		"open, and appended to by others alone": {held: appendFlags, want: tree{"a": "old+x+y"}, act: func(r *watchedRig, _ *os.File) {
			r.outsider("a", appendFlags, "+x")
			r.outsider("a", appendFlags, "+y")
		}},
		"open, and appended to by others first": {want: tree{"a": "old+x"}, aside: []string{"a:+j"}, act: func(r *watchedRig, _ *os.File) {
			a := r.hold("a", appendFlags)
			r.outsider("a", appendFlags, "+x")
			r.write(a, "+j")
		}},
		"a log, rewritten unseen": {held: appendFlags, want: tree{"a": "newer"}, named: "/a ", act: func(r *watchedRig, _ *os.File) {
			r.die()
			r.outsider("a", rewriteFlags, "newer")
		}},
		"rewritten long after a crash": {held: unix.O_WRONLY, want: tree{"a": "newer"}, named: "/a ", act: func(r *watchedRig, _ *os.File) {
			r.die()
			r.ok(os.Chtimes(filepath.Join(r.cfg.Places()[0], store.Counter), time.Time{}, time.Now().Add(-time.Hour)))
			r.outsider("a", rewriteFlags, "newer")
		}},
		"appended to unseen": {held: appendFlags, want: tree{"a": "old"}, aside: []string{"a:+j+x"}, act: func(r *watchedRig, a *os.File) {
			r.write(a, "+j")
			r.die()
			r.outsider("a", appendFlags, "+x")
		}},
		"followed by a reader": {held: appendFlags, want: tree{"a": "old"}, aside: []string{"a:+j"}, act: func(r *watchedRig, a *os.File) {
			tail, err := os.Open(r.path("a"))
			r.ok(err)
			r.Cleanup(func() { _ = tail.Close() })
			r.write(a, "+j")
			r.release(a)
		}},
		"new file, appended to": {want: tree{"a": "old", "d/b": "j+x"}, named: "/d/b ", act: func(r *watchedRig, _ *os.File) {
			r.mkdir("d")
			r.create("d/b", "j")
			r.create("d/c", "j")
			r.outsider("d/b", appendFlags, "+x")
		}},
		"new file, replaced": {want: tree{"a": "old", "b": "x"}, named: "/b ", act: func(r *watchedRig, _ *os.File) {
			r.create("b", "j")
			r.replace("b", "x")
		}},
		"a cache": {want: tree{"a": "old"}, aside: []string{"__pycache__/b:x"}, act: func(r *watchedRig, _ *os.File) {
			r.mkdir("__pycache__")
			r.create("__pycache__/b", "j")
			r.replace("__pycache__/b", "x")
		}},
		"moved away": {held: appendFlags, want: tree{"a": "old", "kept": "old+j"}, named: "/a ", act: func(r *watchedRig, a *os.File) {
			r.write(a, "+j")
			r.ok(os.Rename(r.path("a"), r.path("kept")))
		}},
		"job alone": {want: tree{"a": "old"}, act: func(r *watchedRig, _ *os.File) {
			for _, text := range []string{"1", "2"} {
				r.create("a", text)
				r.create("tmp", text)
				r.rename("tmp", "state")
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newWatchedRig(t)
			r.create("a", "old")
			var a *os.File
			if c.held != 0 {
				a = r.hold("a", c.held)
			}
			r.begin(1, r.writers()...)
			c.act(r, a)
			r.settle()
			notes, err := r.resume(1, job.ConflictLeave)
			r.ok(err)
			if got := differs(notes); (c.named == "") != (got == nil) || !strings.Contains(strings.Join(got, "\n"), c.named) {
				t.Errorf("notes %q, want %q named", notes, c.named)
			}
			same(t, c.want, r.files())
			_, err = r.resume(1, job.ConflictLeave)
			r.ok(errors.Join(err, r.j.End()))
			same(t, c.want, r.files())
			if got := r.setAside(); !slices.Equal(got, c.aside) {
				t.Errorf("set aside: %q, want %q", got, c.aside)
			}
		})
	}
}

// TestRestartAfterNewerRun: another run has used the directory of a stopped job. A file that was closed at the
// checkpoint, and that the job has not touched since, stays as that run has left it.
func TestRestartAfterNewerRun(t *testing.T) {
	for on, c := range map[job.OnConflict]struct {
		want  tree
		fails bool
	}{
		job.ConflictSetAside: {tree{"early": "newer 0", "log": "old 1", "paper": "newer log"}, false},
		job.ConflictKeep:     {tree{"early": "newer 0", "log": "old 1", "paper": "newer log", "frame": "newer frame"}, true},
	} {
		t.Run(string(on), func(t *testing.T) {
			r := newWatchedRig(t)
			r.create("early", "old 0")
			log := r.hold("log", rewriteFlags)
			r.write(log, "old 1")
			r.begin(1, r.writers()...)
			r.write(log, ", old 2")
			r.create("frame", "old")
			r.stop()
			for name, text := range (tree{"early": "newer 0", "log": "newer log", "frame": "newer frame"}) {
				r.outsider(name, rewriteFlags, text)
			}
			r.ok(os.Rename(r.path("log"), r.path("paper")))
			before := snapshot(t, r.dir)
			want := []job.Conflict{{Path: r.path("frame"), What: planner.WasChanged}, {Path: r.path("log"), What: planner.WasRemoved}}
			var refused *job.ConflictError
			if _, err := r.resume(1, job.ConflictRefuse); !errors.As(err, &refused) || !slices.Equal(refused.Conflicts, want) {
				t.Fatalf("%v, want %v", err, want)
			}
			r.stop() // a refused restart ends as any run does
			if got, err := Conflicts(r.cfg, 1); err != nil || !slices.Equal(got, want) {
				t.Fatalf("%v, %v; want %v", got, err, want)
			}
			same(t, before, snapshot(t, r.dir))
			notes, err := r.resume(1, on)
			if r.ok(err); (differs(notes) != nil) != c.fails {
				t.Errorf("notes %q", notes)
			}
			same(t, c.want, r.files())
			if got := r.setAside(); !slices.Contains(got, "frame:newer frame") {
				t.Errorf("set aside: %q", got)
			}
		})
	}
}

// TestRestartWithoutConflict: lines in a shared log and the same contents again need no choice.
func TestRestartWithoutConflict(t *testing.T) {
	r := newWatchedRig(t)
	r.create("same", "same")
	r.write(r.hold("results", appendFlags), "mine\n")
	r.begin(1, r.writers()...)
	want := tree{"same": "same", "results": "mine\n"}
	for range 2 {
		r.stop()
		r.outsider("results", appendFlags, "theirs\n")
		r.replace("same", "same")
		want["results"] += "theirs\n"
		if notes, err := r.resume(1, job.ConflictRefuse); err != nil || len(notes) > 0 {
			t.Fatal(notes, err)
		}
		same(t, want, r.files())
	}
}

// TestAppendersOnTwoMachines: no close tells one job of the other.
func TestAppendersOnTwoMachines(t *testing.T) {
	for _, ends := range []bool{false, true} {
		a := newWatchedRig(t)
		b := startJob(t, Config{Dirs: a.cfg.Dirs, Key: "other"})
		for _, r := range []*watchedRig{a, b} {
			r.begin(1)
			r.write(r.hold("results", appendFlags), r.cfg.Key+"\n")
			r.settle()
		}
		if ends {
			b.ok(b.j.End())
		}
		notes, err := a.resume(1, job.ConflictLeave)
		if a.ok(err); len(differs(notes)) != 1 {
			t.Errorf("notes %q", notes)
		}
		same(t, tree{"results": "test\nother\n"}, a.files())
	}
}

// TestJournalWithoutAccesses: that of an earlier release knows no conflicts, and loses nothing.
func TestJournalWithoutAccesses(t *testing.T) {
	r := newWatchedRig(t)
	r.create("a", "old")
	r.begin(1)
	r.create("a", "job")
	r.create("b", "job")
	journal := r.j.Volumes[0].Recording.Store.Dir.Path
	r.die()
	for _, name := range []string{store.Watched, store.Sessions, store.Accesses, store.Holdings, store.Shared, store.Unlinked, store.Chmods} {
		r.ok(os.RemoveAll(filepath.Join(journal, name)))
	}
	r.outsider("a", rewriteFlags, "newer a")
	r.ok(os.Rename(r.path("a"), r.path("paper")))
	r.replace("b", "newer b")
	notes, err := r.resume(1, job.ConflictRefuse)
	if r.ok(err); differs(notes) != nil || len(notes) != 2 {
		t.Errorf("notes %q", notes)
	}
	if got := r.setAside(); r.files()["a"] != "old" || !slices.Equal(got, []string{"a:newer a", "b:newer b"}) {
		t.Errorf("files %q, set aside %q", r.files(), got)
	}
}

// TestTemporaryFilesLeaveNoRecords: the records grow with names, not with calls.
func TestTemporaryFilesLeaveNoRecords(t *testing.T) {
	r := startJob(t, Config{Dirs: []string{t.TempDir()}, Key: "test", Alone: true})
	r.begin(1)
	for range 200 {
		r.create("tmp", "x")
		r.rename("tmp", "state")
		r.create("scratch", "x")
		r.unlink("scratch")
	}
	if log, err := os.Stat(filepath.Join(r.j.Volumes[0].Recording.Store.Dir.Path, "records")); err != nil || log.Size() > 1000 {
		t.Errorf("records: %+v, %v", log, err)
	}
}

// TestSameContentsAgain: a script that prepares its files in every run is no other writer.
func TestSameContentsAgain(t *testing.T) {
	r := newWatchedRig(t)
	r.outsider("state", rewriteFlags, "initial")
	r.ok(r.j.Start(t.Context()))
	for _, prepare := range []func(){
		func() { r.outsider("state", rewriteFlags, "Initial") },
		func() { r.replace("state", "initial") },
	} {
		r.patch("state", "I")
		r.settle()
		r.stop()
		prepare()
		if notes, err := r.resume(0, job.ConflictLeave); err != nil || len(notes) > 0 {
			t.Fatal(notes, err)
		}
		same(t, tree{"state": "initial"}, r.files())
	}
}

// TestHeldFileChangedAfterCrash: the resumed job would write into the newer result.
func TestHeldFileChangedAfterCrash(t *testing.T) {
	r := newWatchedRig(t)
	r.cfg.AsideLimit = 1
	r.write(r.hold("fort.10", unix.O_RDWR|unix.O_CREAT), "old")
	r.begin(1, r.writers()...)
	r.die()
	r.outsider("fort.10", rewriteFlags, "newer")
	if _, err := r.resume(1, job.ConflictRefuse); !errors.Is(err, job.ErrConflict) {
		t.Fatal(err)
	}
	notes, err := r.resume(1, job.ConflictSetAside)
	if got := r.setAside(); err != nil || len(differs(notes)) != 1 || !slices.Equal(got, []string{"fort.10:newer"}) {
		t.Errorf("%v; notes %q, set aside %q", err, notes, got)
	}
}

// TestWriterMissesEpoch: a node that takes no part in an abandoned checkpoint is still the job's.
func TestWriterMissesEpoch(t *testing.T) {
	a := newWatchedRig(t)
	b := startJob(t, a.cfg)
	a.create("f", "old")
	a.hold("f", unix.O_RDWR)
	f := b.hold("f", unix.O_WRONLY)
	a.begin(1, a.writers()...)
	b.begin(1, b.writers()...)
	a.begin(2, a.writers()...)
	b.write(f, "newer")
	if notes, err := a.resume(1, job.ConflictLeave); err != nil || len(notes) > 0 {
		t.Error(notes, err)
	}
	same(t, tree{"f": "old"}, a.files())
}

// TestNewerResultOutside: the resumed job rewrites a file that another run has filled since the stop.
func TestNewerResultOutside(t *testing.T) {
	r := newWatchedRig(t)
	r.begin(1)
	r.j.NoteOutside(r.path("../result"), OutsideReplace)
	r.outsider("../result", rewriteFlags, "job")
	r.stop()
	r.outsider("../result", rewriteFlags, "newer")
	notes, err := r.resume(1, job.ConflictRefuse)
	if got := r.setAside(); err != nil || len(notes) != 1 || !slices.Equal(got, []string{r.path("../result") + ":newer"}) {
		t.Errorf("%v; notes %q, set aside %q", err, notes, got)
	}
}

// TestLogOfTwoNodes: the close of the other node is the job's, that of an outsider is not.
func TestLogOfTwoNodes(t *testing.T) {
	for want, findings := range map[string]int{"old": 0, "old+j+x": 1} {
		a := newWatchedRig(t)
		b := startJob(t, a.cfg)
		a.write(a.hold("log", appendFlags), "old")
		f := b.hold("log", appendFlags)
		a.begin(1, a.writers()...)
		b.begin(1, b.writers()...)
		if b.write(f, "+j"); findings > 0 {
			a.outsider("log", appendFlags, "+x")
		}
		b.release(f)
		a.settle()
		b.settle()
		if notes, err := a.resume(1, job.ConflictLeave); err != nil || len(differs(notes)) != findings {
			t.Error(notes, err)
		}
		same(t, tree{"log": want}, a.files())
	}
}

// A replaced rank on the same machine closes its files when it is killed, maybe after the next checkpoint.
func TestReplacedRankIsNoOutsider(t *testing.T) {
	r := newWatchedRig(t)
	replaced, err := os.OpenFile(r.path("log"), appendFlags, 0o644)
	r.ok(err)
	r.begin(1)
	r.back(1, "first loss")
	log := r.hold("log", appendFlags)
	r.write(log, "1")
	r.begin(2, r.writers()...)
	r.ok(replaced.Close())
	r.settle()
	r.write(log, "2")
	notes, err := r.resume(2, job.ConflictLeave)
	if r.ok(err); len(notes) > 0 || r.files()["log"] != "1" {
		t.Errorf("files %q, notes %q", r.files(), notes)
	}
}
