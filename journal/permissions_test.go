package journal

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

func TestPermissionsSetByOthersStay(t *testing.T) {
	r := newRig(t)
	for _, name := range []string{"private", "protected", "by the job"} {
		r.create(name, "old")
		r.ok(os.Chmod(r.at(name).Name, 0o644))
	}
	for e := range uint64(2) {
		r.begin(e + 1)
		r.add("private", " new")
		r.add("protected", " new")
	}
	r.ok(r.j.Chmod(r.at("by the job"), 0o755, 0))
	r.ok(errors.Join(os.Chmod(r.dir, 0o710), os.Chmod(r.dir+"/private", 0o600), os.Chmod(r.dir+"/protected", 0o400)))
	tagged := unix.Setxattr(r.dir+"/private", "user.tag", []byte("keep"), 0) == nil // not on every file system
	for _, claim := range []string{"first", "second"} {
		if notes := r.back(1, claim); len(notes) > 0 {
			t.Errorf("%s rollback: %q", claim, notes)
		}
		for name, want := range map[string]os.FileMode{".": 0o710, "private": 0o600, "protected": 0o600, "by the job": 0o644} {
			st, err := os.Stat(r.at(name).Name)
			if r.ok(err); st.Mode().Perm() != want || name != "." && st.Size() != 3 {
				t.Errorf("%s rollback: %s has %d bytes and mode %v, want %v", claim, name, st.Size(), st.Mode(), want)
			}
		}
		if x, err := vfs.ReadXattrs(r.dir + "/private"); tagged && string(x["user.tag"]) != "keep" {
			t.Errorf("%s rollback: attributes %q, %v", claim, x, err)
		}
	}
}
