package journal

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// newStaleRig returns a rig on an NFS client, and its directory as the server has it: what is changed
// there stands for the work of another node, of which the client's cache knows nothing.
func newStaleRig(t *testing.T) (r *rig, server string) {
	t.Helper()
	mounted, exported, ok := strings.Cut(os.Getenv("LAM_TEST_NFS"), ":")
	if !ok {
		t.Skip("needs LAM_TEST_NFS=MOUNTED:EXPORTED on a file server that mounts itself, as in internal/e2e/nfs.sh")
	}
	parent, err := os.MkdirTemp(mounted, "")
	if err != nil {
		t.Fatal(err)
	}
	server = filepath.Join(exported, filepath.Base(parent))
	t.Cleanup(func() { _ = os.RemoveAll(server) })
	return newRigIn(t, parent), filepath.Join(server, "work")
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
		"create":   func(r *rig) { r.create("d/new", "new") },
		"rewrite":  func(r *rig) { r.create("d/a", "new") },
		"mkdir":    func(r *rig) { r.mkdir("d/new") },
		"remove":   func(r *rig) { r.unlink("d/a") },
		"rename":   func(r *rig) { r.rename("d/a", "e/new") },
		"chmod":    func(r *rig) { r.ok(r.j.Chmod(r.at("d/a"), 0o400, 0)) },
		"truncate": func(r *rig) { r.ok(r.j.Truncate(r.at("f"), 1)) },
		"by link":  func(r *rig) { r.create("link", "new") },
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
