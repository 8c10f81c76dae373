package fdkind

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestMissing: a file is found through the root of a process, and so is that
// root itself.
func TestMissing(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/", self} {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil {
			t.Fatal(err)
		}
		for _, root := range []string{"/", "/proc/self/root"} {
			if why := Missing(root, path, &st); why != "" {
				t.Errorf("%s in %s: %s", path, root, why)
			}
		}
		st.Ino++
		if why := Missing("/proc/self/root", path, &st); why == "" {
			t.Errorf("%s is taken for another file", path)
		}
	}
}

// TestForbidden: a file that somebody else opened for the program is an obstacle if a restart
// could not open it in the same way.
func TestForbidden(t *testing.T) {
	f, err := os.Open("/etc/passwd")
	if err != nil {
		t.Skip(err)
	}
	defer f.Close()
	o := &Descriptor{P: &Process{PID: os.Getpid()}, Num: int(f.Fd())}
	if err := unix.Stat(o.Path(), &o.Stat); err != nil {
		t.Fatal(err)
	}
	for flags, want := range map[int]bool{unix.O_RDONLY: false, unix.O_WRONLY: os.Geteuid() != 0} {
		o.Info = &procfs.FDInfo{Flags: flags}
		if why := forbidden(o); (why != "") != want {
			t.Errorf("flags %#o: %q", flags, why)
		}
	}
}
