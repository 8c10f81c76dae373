package progtest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// WithDevices is InNamespace with a /dev that has only null, and a regular file of one page at each of paths.
func WithDevices(t *testing.T, paths []string, f func(t *testing.T)) {
	t.Helper()
	InNamespace(t, func(t *testing.T) {
		null, err := unix.Open(os.DevNull, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err = errors.Join(err, unix.Mount("dev", "/dev", "tmpfs", 0, "")); err != nil {
			t.Fatal(err)
		}
		for _, path := range append([]string{os.DevNull}, paths...) {
			err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, make([]byte, os.Getpagesize()), 0o600))
		}
		if err = errors.Join(err, unix.Mount(fmt.Sprintf("/proc/self/fd/%d", null), os.DevNull, "", unix.MS_BIND, ""), unix.Close(null)); err != nil {
			t.Fatal(err)
		}
		f(t)
	})
}
