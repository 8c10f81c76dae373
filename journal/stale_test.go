package journal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// newStaleRig returns a rig on an NFS client, and its directory as the server has it: what is changed
// there stands for the work of another node, of which the client's cache knows nothing.
func newStaleRig(t *testing.T) (r *rig, server string) {
	t.Helper()
	mounted, exported, ok := strings.Cut(os.Getenv("LAM_TEST_NFS"), ":")
	if !ok {
		t.Skip("needs LAM_TEST_NFS=MOUNTED:EXPORTED on a file server that mounts itself, as in test/e2e/nfs.sh")
	}
	parent, err := os.MkdirTemp(mounted, "")
	if err != nil {
		t.Fatal(err)
	}
	there := filepath.Join(exported, filepath.Base(parent))
	t.Cleanup(func() { _ = os.RemoveAll(there) })
	return newRigIn(t, parent), filepath.Join(there, "work")
}

// onServer is snapshot for the server's own directory, after clients have returned their delegations.
func onServer(t *testing.T, dir string) map[string]string {
	t.Helper()
	_ = filepath.WalkDir(dir, func(p string, _ os.DirEntry, _ error) error {
		_, _ = os.ReadFile(p) // Snapshot would not wait
		return nil
	})
	return snapshot(t, dir)
}

// TestStaleNames changes files by names that another node has given to other files. The kernel looks
// such a name up again, so the calls succeed, and their changes must go back.
func TestStaleNames(t *testing.T) {
	for name, change := range map[string]func(r *rig){
		"create":    func(r *rig) { r.create("d/new", "new") },
		"rewrite":   func(r *rig) { r.create("d/a", "new") },
		"mkdir":     func(r *rig) { r.mkdir("d/new") },
		"remove":    func(r *rig) { r.unlink("d/a") },
		"rename":    func(r *rig) { r.rename("d/a", "e/new") },
		"chmod":     func(r *rig) { r.ok(r.j.Chmod(r.at("d/a"), 0o400, 0)) },
		"truncate":  func(r *rig) { r.ok(r.j.Truncate(r.at("f"), 1)) },
		"hard link": func(r *rig) { r.ok(r.j.Link(r.at("link"), r.at("new"), unix.AT_SYMLINK_FOLLOW)) },
		"by link":   func(r *rig) { r.create("link", "new") },
	} {
		t.Run(name, func(t *testing.T) {
			r, server := newStaleRig(t)
			r.begin(1)
			r.mkdir("d")
			r.mkdir("e")
			r.create("d/a", "first")
			r.create("f", "first")
			r.ok(r.j.Symlink("f", r.at("link")))
			r.begin(2)
			snapshot(t, r.dir) // fills the cache
			for _, name := range []string{"d", "e", "f"} {
				r.ok(os.RemoveAll(filepath.Join(server, name)))
			}
			for _, name := range []string{"d", "e"} {
				r.ok(os.Mkdir(filepath.Join(server, name), 0o755))
			}
			for _, name := range []string{"d/a", "f"} {
				r.ok(os.WriteFile(filepath.Join(server, name), []byte("second"), 0o644))
			}
			want := onServer(t, server)
			change(r)
			for _, n := range r.back(2, "a") {
				t.Error(n)
			}
			same(t, want, onServer(t, server))
		})
	}
}

// TestStaleReader reads a file that another node has replaced, and that the journal keeps.
func TestStaleReader(t *testing.T) {
	for _, name := range []string{"a", "link"} {
		r, server := newStaleRig(t)
		other := &rig{t, server, journalOf(t, server)}
		other.create("a", "first")
		other.ok(other.j.Symlink("a", other.at("link")))
		other.begin(1)
		read := func(want string) {
			r.j.Reading(r.at(name))
			if got, err := os.ReadFile(r.at(name).Name); string(got) != want {
				t.Errorf("%s has %q, want %q (%v)", name, got, want, err)
			}
		}
		for range 3 { // until the cache has settled
			read("first")
		}
		other.create("b", "second")
		other.rename("b", "a")
		read("second")
	}
}

// TestStaleDirectory changes a file from within a directory that another node has renamed.
func TestStaleDirectory(t *testing.T) {
	r, server := newStaleRig(t)
	r.mkdir("d")
	r.create("d/a", "a")
	d, err := vfs.OpenDir(unix.AT_FDCWD, r.at("d").Name)
	r.ok(err)
	defer d.Close()
	r.ok(os.Rename(filepath.Join(server, "d"), filepath.Join(server, "e")))
	vfs.AskAgain(unix.AT_FDCWD, r.at("d").Name)
	r.begin(1)
	r.ok(r.j.Chmod(At{Dir: d.FD, Name: "a"}, 0o400, 0))
	if told := r.j.Volumes[0].Store.Report.Take(); len(told) != 1 || !strings.Contains(told[0], "was moved on another node") {
		t.Errorf("%q", told)
	}
}
