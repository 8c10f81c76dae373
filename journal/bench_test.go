package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// BenchmarkCalls compares calls through a journal with the same calls as they are.
func BenchmarkCalls(b *testing.B) {
	dir := filepath.Join(b.TempDir(), "work")
	if err := os.Mkdir(dir, 0o755); err != nil {
		b.Fatal(err)
	}
	j, err := Open(Config{Dirs: []string{dir}, Key: "bench"})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = j.Close() }()
	name := At{Dir: unix.AT_FDCWD, Name: filepath.Join(dir, "file")}
	tmp := At{Dir: unix.AT_FDCWD, Name: filepath.Join(dir, "file.tmp")}
	if err := os.WriteFile(name.Name, []byte("text"), 0o600); err != nil {
		b.Fatal(err)
	}
	if _, err := j.Begin(b.Context(), 1, 0, nil); err != nil {
		b.Fatal(err)
	}
	open := func(b *testing.B, noted bool, at At, flags int) {
		fd, err := -1, error(nil)
		if noted {
			fd, err = j.Open(at, flags, 0o600)
		} else {
			fd, err = unix.Openat(at.Dir, at.Name, flags, 0o600)
		}
		if err != nil {
			b.Fatal(err)
		}
		_ = unix.Close(fd)
	}
	for _, noted := range []bool{false, true} {
		way := map[bool]string{false: "plain", true: "journal"}[noted]
		b.Run("append/"+way, func(b *testing.B) {
			for b.Loop() {
				open(b, noted, name, unix.O_WRONLY|unix.O_APPEND)
			}
		})
		b.Run("create and rename/"+way, func(b *testing.B) {
			for b.Loop() {
				open(b, noted, tmp, unix.O_WRONLY|unix.O_CREAT|unix.O_TRUNC)
				rename := func() error { return unix.Rename(tmp.Name, name.Name) }
				if noted {
					rename = func() error { return j.Rename(tmp, name, 0) }
				}
				if err := rename(); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run("create in a new directory/"+way, func(b *testing.B) {
			sub := At{Dir: unix.AT_FDCWD, Name: filepath.Join(dir, way)}
			if err := j.Mkdir(sub, 0o700); err != nil && !errors.Is(err, unix.EEXIST) {
				b.Fatal(err)
			}
			for i := 0; b.Loop(); i++ {
				open(b, noted, At{Dir: unix.AT_FDCWD, Name: fmt.Sprintf("%s/%d.%d", sub.Name, b.N, i)}, unix.O_WRONLY|unix.O_CREAT)
			}
		})
	}
}
