package unixsock

import (
	"os"
	"testing"
)

func TestListenReplacesAStaleSocket(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, mode := range []os.FileMode{0o666, 0o600} {
		ln, err := Listen("unix", "s", mode)
		if err != nil {
			t.Fatal(err)
		}
		ln.SetUnlinkOnClose(false)
		_ = ln.Close()
		if fi, err := os.Stat("s"); err != nil || fi.Mode() != os.ModeSocket|mode {
			t.Errorf("want mode %v: %v, %v", mode, fi, err)
		}
	}
}
