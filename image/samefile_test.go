package image

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// TestIsAt gives the inode number of a deleted file out again.
func TestIsAt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	begin := func() (f MappedFile) {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var st unix.Stat_t
		err := unix.Stat(path, &st)
		f.Dev, f.Ino = st.Dev, st.Ino
		if err == nil {
			f.Birth, err = Birth(path)
		}
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	old := begin()
	if same, err := old.IsAt(path); err != nil || !same {
		t.Fatalf("the file itself: %v, %v", same, err)
	}
	for range 100 {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if next := begin(); next.Ino != old.Ino {
			old = next // another process has taken the number, or freed a lower one
			continue
		}
		if same, err := old.IsAt(path); err != nil || same {
			t.Fatalf("another one of its number: %v, %v", same, err)
		}
		return
	}
	t.Skip("this file system does not give numbers out again")
}

func TestOpenPath(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(
		os.Mkdir(filepath.Join(dir, "d"), 0o700), os.WriteFile(filepath.Join(dir, "d/f"), nil, 0o600),
		os.Symlink("d", filepath.Join(dir, "l")), os.Symlink("f", filepath.Join(dir, "d/l")),
	); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]error{"/d/f": nil, "/d/l": unix.ELOOP, "/l/f": unix.ELOOP, "/d/x": unix.ENOENT, "/": nil} {
		for _, flags := range []int{unix.O_RDONLY, unix.O_PATH | unix.O_NOCTTY} {
			fd, err := OpenPath(dir, path, flags, 0)
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", path, err, want)
			}
			if err == nil {
				_ = unix.Close(fd)
			}
		}
	}
}
