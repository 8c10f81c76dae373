package procfs

import (
	"os"
	"path/filepath"
	"testing"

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
		if got, ok := l.Find(c.path, c.dev, c.ino); ok != (c.want != "") || ok && got != c.want {
			t.Errorf("%+v: %q %v", c, got, ok)
		}
	}
}
