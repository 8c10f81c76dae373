package pause

import (
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
)

// TestSecondLook: we share the program's input, and change it all through a rollback. Other
// flags lose the rank. Another offset is only told: who writes to the same log moves it, too.
func TestSecondLook(t *testing.T) {
	in, err := os.Open(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	ours, err := unix.FcntlInt(in.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(ours) }() // read only
	var flags, offset atomic.Bool
	pod, dir := newPod(t, kernel.New(func(string, int) unix.Errno {
		if flags.Load() {
			_ = unix.SetNonblock(ours, true) // the test fails without
		}
		if offset.Load() {
			_, _ = unix.Seek(ours, 3, unix.SEEK_SET) // likewise
		}
		return 0
	}), startFrom(t, in, build(t, "big"), "1", "1"))
	checkpoint(t, pod, dir, 1)
	if _, err := pod.Stop(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	flags.Store(true)
	if _, err := pod.Rollback(testCtx(t), 1, 1); !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), "flags 04000, not 0") {
		t.Errorf("other flags: %v", err)
	}
	flags.Store(false)
	offset.Store(true)
	if r, err := pod.Rollback(testCtx(t), 1, 2); err != nil || len(r.Notes) != 1 || r.Notes[0].Kind != job.NoteFile || !strings.Contains(r.Notes[0].Text, "offset 3, not 0") {
		t.Errorf("another offset: %+v, %v", r, err)
	}
}
