package image

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// cachedBytes says how much of a file is in the page cache.
func cachedBytes(t *testing.T, f *os.File) int {
	t.Helper()
	var st unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &st, 0); err != nil {
		t.Skipf("the kernel does not tell what is cached: %v", err)
	}
	return int(st.Cache) * pageSize
}

// TestDirectTravel: files of any length are received and sent whole. What is left of them in
// the page cache does not grow with them.
func TestDirectTravel(t *testing.T) {
	dir := t.TempDir()
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{0, 1, pageSize, travelBytes, travelBytes + 1, 2 * travelBytes, 8*travelBytes + pageSize + 7} {
		data := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		path := filepath.Join(dir, "file")
		out, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		r := Receiver{direct: true}
		_, err = r.take(t.Context(), out, "file", int64(size), bytes.NewReader(data))
		if err := errors.Join(err, out.Close()); err != nil {
			t.Fatalf("%d bytes: %v", size, err)
		}
		in, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer in.Close()
		var got bytes.Buffer
		if err := Send(&got, in); err != nil || !bytes.Equal(got.Bytes(), data) {
			t.Errorf("%d bytes: %d were sent, or others (%v)", size, got.Len(), err)
		}
		onDisk := fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC // others may have to cache
		if size > 2*travelBytes && onDisk {
			if n := cachedBytes(t, in); n > travelBytes {
				t.Errorf("%d of %d bytes are in the page cache", n, size)
			}
		}
	}
}
