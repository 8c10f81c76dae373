package journal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// TestInRemovedDirectory is a process whose working directory goes: its neighbours are where
// they were.
func TestInRemovedDirectory(t *testing.T) {
	for name, remove := range map[string]func(r *rig){
		"rmdir":  func(r *rig) { r.rmdir("d") },
		"rename": func(r *rig) { r.mkdir("new"); r.rename("new", "d"); r.rmdir("d") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.mkdir("d")
			r.begin(1)
			want := snapshot(t, r.dir)
			fd, err := unix.Open(filepath.Join(r.dir, "d"), unix.O_PATH, 0)
			r.ok(err)
			defer func() { _ = unix.Close(fd) }()
			remove(r)
			if p, err := vfs.PathOf(fd); err != nil || p != filepath.Join(r.dir, "d")+" (deleted)" {
				t.Errorf("the directory is %q: %v", p, err)
			}
			out, err := r.j.Open(At{Dir: fd, Name: "../result"}, unix.O_CREAT|unix.O_WRONLY, 0o644)
			r.ok(err)
			r.ok(unix.Close(out))
			if _, err := os.Stat(filepath.Join(r.dir, "result")); err != nil {
				t.Error(err)
			}
			r.back(1, "a")
			same(t, want, snapshot(t, r.dir))
		})
	}
}

// TestLockFile is one that a process has locked before it asks whether it still has a name.
func TestLockFile(t *testing.T) {
	for name, remove := range map[string]func(r *rig){
		"unlink": func(r *rig) { r.unlink("lock") },
		"rename": func(r *rig) { r.create("new", ""); r.rename("new", "lock") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.create("lock", "")
			r.begin(1)
			want := snapshot(t, r.dir)
			fd, err := unix.Open(filepath.Join(r.dir, "lock"), unix.O_RDWR, 0)
			r.ok(err)
			defer func() { _ = unix.Close(fd) }()
			remove(r)
			var st unix.Stat_t
			if r.ok(unix.Fstat(fd, &st)); st.Nlink != 0 {
				t.Errorf("%d names", st.Nlink)
			}
			r.back(1, "a")
			same(t, want, snapshot(t, r.dir))
		})
	}
}

// TestDirectoryGone has somebody remove, unseen, directories whose files are safe in the
// journal, or files whose contents are.
func TestDirectoryGone(t *testing.T) {
	for name, remove := range map[string]func(r *rig){
		"a directory":     func(r *rig) { r.unlink("d/f"); r.removeTree("d/e"); r.ok(os.RemoveAll(filepath.Join(r.dir, "d"))) },
		"the covered one": func(r *rig) { r.removeTree("d"); r.unlink("a"); r.ok(os.RemoveAll(r.dir)) },
		"and made anew": func(r *rig) {
			r.removeTree("d")
			r.unlink("a")
			r.ok(os.RemoveAll(r.dir))
			r.ok(os.Mkdir(r.dir, 0o700))
		},
		"a copied file":    func(r *rig) { r.patch("a", "x"); r.ok(os.Remove(filepath.Join(r.dir, "a"))) },
		"a file in a copy": func(r *rig) { r.patch("d/f", "x"); r.removeTree("d/e"); r.ok(os.RemoveAll(filepath.Join(r.dir, "d"))) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			for _, d := range []string{"d", "d/e"} {
				r.mkdir(d)
			}
			for _, f := range []string{"a", "d/f", "d/e/g"} {
				r.create(f, "contents of "+f)
			}
			want := anyInode(snapshot(t, r.dir))
			r.begin(1)
			r.patch("a", "0") // epoch 1 knows all of them, too
			r.patch("d/f", "1")
			r.create("d/e/new", "new")
			second := anyInode(snapshot(t, r.dir))
			for i, to := range []uint64{2, 2, 1, 1} {
				if i < 3 {
					r.begin(2)
				}
				remove(r)
				if notes := r.back(to, string(rune('a'+i))); len(notes) > 0 {
					t.Errorf("notes: %q", notes)
				}
				if to == 2 {
					same(t, second, anyInode(snapshot(t, r.dir)))
				} else {
					same(t, want, anyInode(snapshot(t, r.dir)))
				}
			}
		})
	}
}

func anyInode(files map[string]string) map[string]string {
	for name, text := range files {
		before, after, _ := strings.Cut(text, "inode ")
		_, after, _ = strings.Cut(after, ",")
		files[name] = before + after
	}
	return files
}

// TestFindMeetsNoRecords looks for files by their names where the journal is, too.
func TestFindMeetsNoRecords(t *testing.T) {
	r := newRig(t)
	r.create("result-7.dat", "x")
	r.begin(1)
	r.unlink("result-7.dat")
	found := 0
	r.ok(filepath.WalkDir(filepath.Dir(r.dir), func(p string, _ os.DirEntry, err error) error {
		if strings.HasSuffix(p, ".dat") || strings.HasPrefix(filepath.Base(p), "result") {
			t.Errorf("found: %s", p)
		}
		found++
		return err
	}))
	if found < 5 {
		t.Errorf("only %d files", found)
	}
}
