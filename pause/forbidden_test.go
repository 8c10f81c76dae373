package pause

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
)

// TestForbidden: a file that somebody else opened for the program is an obstacle if a restart
// could not open it in the same way.
func TestForbidden(t *testing.T) {
	f, err := os.Open("/etc/passwd")
	if err != nil {
		t.Skip(err)
	}
	defer f.Close()
	o := &openFile{p: &tree.Process{PID: os.Getpid()}, num: int(f.Fd())}
	if err := unix.Stat(o.path(), &o.stat); err != nil {
		t.Fatal(err)
	}
	for flags, want := range map[int]bool{unix.O_RDONLY: false, unix.O_WRONLY: os.Geteuid() != 0} {
		o.info = &proc.FDInfo{Flags: flags}
		if why := forbidden(o); (why != "") != want {
			t.Errorf("flags %#o: %q", flags, why)
		}
	}
}
