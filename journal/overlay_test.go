package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// TestOverlay covers a directory only where a file that is changed stays the same one.
func TestOverlay(t *testing.T) {
	for options, want := range map[string]error{"": vfs.ErrOverlay, ",index=on,nfs_export=on": nil} {
		layers := mountTmpfs(t, "size=8m")
		for _, d := range []string{"lower/work", "upper", "tmp", "all"} {
			if err := os.MkdirAll(filepath.Join(layers, d), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		all := filepath.Join(layers, "all")
		layered := "lowerdir=LAYERS/lower,upperdir=LAYERS/upper,workdir=LAYERS/tmp"
		if err := unix.Mount("overlay", all, "overlay", 0, strings.ReplaceAll(layered, "LAYERS", layers)+options); err != nil {
			t.Skipf("mount an overlay: %v", err)
		}
		unmountLater(t, all)
		j, err := Open(Config{Dirs: []string{filepath.Join(all, "work")}, Key: "test"})
		if !errors.Is(err, want) {
			t.Errorf("with %q: %v", options, err)
		}
		if err == nil {
			_ = j.Close()
		}
	}
}

// TestFUSE covers no directory of a file system whose handles change.
func TestFUSE(t *testing.T) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Skip(err)
	}
	dev := os.NewFile(uintptr(fd), "/dev/fuse") // which reads without the poller
	dir := t.TempDir()
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d", fd, os.Getuid(), os.Getgid())
	if err := unix.Mount("test", dir, "fuse", 0, options); err != nil {
		t.Skipf("mount: %v", errors.Join(err, dev.Close()))
	}
	var server sync.WaitGroup
	t.Cleanup(server.Wait)
	server.Go(func() { serveNothing(dev) })
	unmountLater(t, dir)
	if _, err := Open(Config{Dirs: []string{dir}, Key: "test"}); !errors.Is(err, vfs.ErrFUSE) {
		t.Error(err)
	}
}

// serveNothing is a FUSE server that knows how to begin, and how large its disk is, until it
// is unmounted.
func serveNothing(dev *os.File) {
	defer func() { _ = dev.Close() }()
	const begin, size = 26, 17
	for in := make([]byte, 1<<18); ; {
		if _, err := dev.Read(in); err != nil {
			return
		}
		out := make([]byte, 16, 96) // length, error, number of the request
		copy(out[8:], in[8:16])
		switch binary.NativeEndian.Uint32(in[4:]) {
		case begin:
			out = out[:16+64]
			binary.NativeEndian.PutUint32(out[16:], 7) // version
			binary.NativeEndian.PutUint32(out[20:], 31)
			binary.NativeEndian.PutUint32(out[36:], 4096) // most in one write
		case size:
			out = out[:16+80]
		default:
			errno := -int32(unix.ENOSYS)
			binary.NativeEndian.PutUint32(out[4:], uint32(errno)) //nolint:gosec // as C does
		}
		binary.NativeEndian.PutUint32(out, uint32(len(out))) //nolint:gosec // short
		_, _ = dev.Write(out)
	}
}
