package progtest

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Room returns how many bytes of the disk the regular files below some directories take. Files that are
// removed meanwhile do not count.
func Room(dirs ...string) (bytes int64) {
	for _, dir := range dirs {
		_ = filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
			var st unix.Stat_t
			if err == nil && d.Type().IsRegular() && unix.Lstat(p, &st) == nil {
				bytes += st.Blocks * 512
			}
			return nil
		})
	}
	return bytes
}

// SkipIfBlocksAreShared skips a test of what is done where a file system cannot share blocks
// between files.
func SkipIfBlocksAreShared(t testing.TB) {
	t.Helper()
	dir := t.TempDir()
	var fds []int
	for _, name := range []string{"a", "b"} {
		f, err := os.Create(filepath.Join(dir, name)) //nolint:forbidigo // in a directory of the test
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		fds = append(fds, int(f.Fd()))
	}
	if unix.IoctlFileClone(fds[0], fds[1]) == nil {
		t.Skip("the file system of $TMPDIR shares blocks between files")
	}
}
