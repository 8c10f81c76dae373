package procfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestLinks(t *testing.T) {
	dir := t.TempDir()
	var st unix.Stat_t
	if err := os.WriteFile(filepath.Join(dir, "now"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := unix.Stat(filepath.Join(dir, "now"), &st); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		path     string
		dev, ino uint64
		want     string
	}{
		{"/before", st.Dev, st.Ino, "/now"},
		{"/before", st.Dev, st.Ino + 1<<40, ""},
		{"/before", st.Dev + 1, st.Ino, ""},
		{"/none/before", st.Dev, st.Ino, ""},
	} {
		l := Links{Root: dir}
		if got, _ := l.Find(&unix.Stat_t{Dev: c.dev, Ino: c.ino}, filepath.Dir(c.path)); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestLinksSkipsHiddenNames(t *testing.T) {
	dir := t.TempDir()
	err := os.WriteFile(dir+"/old", nil, 0o600)
	for _, name := range []string{"/a/.nfs00000000000a1b2c00000001", "/.lampause-K/epoch-1/files/id", "/b/c/d/e/.nfsrc"} {
		err = errors.Join(err, os.MkdirAll(dir+filepath.Dir(name), 0o700), os.Link(dir+"/old", dir+name))
	}
	var st unix.Stat_t
	if err := errors.Join(err, os.Remove(dir+"/old"), unix.Stat(dir+"/b/c/d/e/.nfsrc", &st)); err != nil {
		t.Fatal(err)
	}
	l := Links{Root: dir, Budget: time.Hour}
	if got, hidden := l.Find(&st, "/a/gone"); got != "/b/c/d/e/.nfsrc" || hidden != 2 {
		t.Errorf("found %q and %d hidden links", got, hidden)
	}
}
