package intercept

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// What decides who may act for whom is read as the kernel tells it.
func TestPerson(t *testing.T) {
	runtime.LockOSThread() // for ever: it is bound
	old := unix.Umask(0o027)
	defer unix.Umask(old)
	read := func() person {
		t.Helper()
		b, err := os.ReadFile(procfs.Path(unix.Gettid(), "status"))
		if err != nil {
			t.Fatal(err)
		}
		p, err := personOf(b)
		if err != nil || p.umask != 0o027 || p.ids == "" {
			t.Errorf("%+v (%v)", p, err)
		}
		return p
	}
	before := read()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	after := read()
	if !after.bound || after.ids != before.ids || after.caps != before.caps {
		t.Errorf("%+v, and bound %+v", before, after)
	}
	if _, err := personOf([]byte("Name:\tx\nUmask:\t0022\n")); err == nil {
		t.Error("half a status is taken for a whole one")
	}
}
