package journal

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// newGuest is a rig in a directory of somebody else, in which we may write, as root may not
// see what is refused. The test goes on as an ordinary user.
func newGuest(t *testing.T) *rig {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can make files of others")
	}
	parent, dir := t.TempDir(), ""
	r := &rig{T: t}
	for _, d := range []string{filepath.Dir(parent), parent} {
		r.ok(os.Chmod(d, 0o777))
	}
	dir = filepath.Join(parent, "work")
	r.ok(os.Mkdir(dir, 0o755))
	r.ok(os.Chmod(dir, 0o777))
	r.ok(os.WriteFile(filepath.Join(dir, "theirs"), []byte("theirs"), 0o600))
	r.ok(os.Chmod(filepath.Join(dir, "theirs"), 0o666))
	runtime.LockOSThread()
	r.ok(unix.Setfsuid(12345))
	t.Cleanup(func() {
		if err := unix.Setfsuid(0); err == nil {
			runtime.UnlockOSThread()
		}
	})
	r.dir, r.j = dir, journalOf(t, dir)
	return r
}

// TestFilesOfOthers go back as far as the system allows that.
func TestFilesOfOthers(t *testing.T) {
	r := newGuest(t)
	r.create("ours", "ours")
	r.begin(1)
	r.add("theirs", " and ours")
	r.create("new", "new")
	r.unlink("ours")
	notes := r.back(1, "a")
	for _, f := range []string{r.dir, r.dir + "/theirs"} {
		if !slices.Contains(notes, f+" keeps its time of change: operation not permitted") {
			t.Errorf("nobody says that %s could not be put back: %q", f, notes)
		}
	}
	for f, want := range map[string]string{"ours": "ours", "theirs": "theirs", "new": ""} {
		if b, _ := os.ReadFile(filepath.Join(r.dir, f)); string(b) != want {
			t.Errorf("%s: %q", f, b)
		}
	}
}

// TestClosedDirectory is one that its owner closed while a file of it was in the journal.
func TestClosedDirectory(t *testing.T) {
	r := newGuest(t)
	r.create("ours", "ours")
	r.create("also", "also")
	r.begin(1)
	r.unlink("ours")
	r.begin(2)
	r.add("also", "more")
	asRoot := func(do func() error) {
		r.ok(unix.Setfsuid(0))
		r.ok(do())
		r.ok(unix.Setfsuid(12345))
	}
	asRoot(func() error { return os.Chmod(r.dir, 0o755) })
	notes := strings.Join(r.back(1, "a"), "\n")
	_, now, found := strings.Cut(notes, r.dir+"/ours is now ")
	now, _, _ = strings.Cut(now, "\n")
	if b, err := os.ReadFile(now); !found || string(b) != "ours" || !strings.Contains(notes, "/ours could not be put back: permission denied") {
		t.Fatalf("%s: %q %v", notes, b, err)
	}
	if b, err := os.ReadFile(filepath.Join(r.dir, "also")); string(b) != "also" {
		t.Errorf("a file that could be put back: %q %v", b, err)
	}
	asRoot(func() error { return os.Chmod(r.dir, 0o777) })
	r.back(1, "b")
	if b, err := os.ReadFile(filepath.Join(r.dir, "ours")); string(b) != "ours" {
		t.Errorf("the directory is open again: %q %v", b, err)
	}
	r.unlink("ours")
	asRoot(func() error { return os.Chmod(r.dir, 0o755) })
	r.back(1, "c")
	r.ok(r.j.End())
	if b, err := os.ReadFile(now); string(b) != "ours" {
		t.Errorf("after the end: %q %v", b, err)
	}
}

// TestNoRecordOfAttributes: a file whose owner and mode nobody noted keeps what it has.
func TestNoRecordOfAttributes(t *testing.T) {
	r := newRig(t)
	r.create("a", "a")
	r.begin(1)
	want := snapshot(t, r.dir)
	r.create("b", "b")
	r.unlink("b")
	r.ok(r.j.Note(r.at("a"), Attributes))
	f, err := vfs.Look(unix.AT_FDCWD, filepath.Join(r.dir, "a"))
	r.ok(err)
	r.ok(os.Remove(filepath.Join(r.j.Volumes[0].Store.Place.Path, store.EpochName(1), store.Record(store.Inodes, f.ID))))
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestNewFileWithoutItsName: a new file is changed by its descriptor after it has lost the name by
// which it was opened, and has another one. Nobody can tell then that it is new, and it was kept
// as one that could not be put back.
func TestNewFileWithoutItsName(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	want := snapshot(t, r.dir)
	r.create("draft", "new")
	f, err := os.Open(filepath.Join(r.dir, "draft"))
	r.ok(err)
	defer func() { _ = f.Close() }()
	r.link("draft", "result")
	r.unlink("draft")
	r.ok(r.j.NoteFile(int(f.Fd()), Attributes))
	for _, claim := range []string{"first", "again"} {
		if notes := r.back(1, claim); len(notes) > 0 {
			t.Errorf("%s: %q", claim, notes)
		}
		same(t, want, snapshot(t, r.dir))
	}
}
