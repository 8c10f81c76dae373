package proctool

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestLeaseMissesChange: a restart names a file that was written while nobody held its lease,
// and one whose contents were not kept for the sake of its lease.
func TestLeaseMissesChange(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.file = true
	l := w.start("run", build(t, "leases"))
	w.until("step 1 ")
	w.lam(&Checkpoint{}, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	w.write("stays", []byte("news"))
	l = w.start("restart", "ckpt")
	w.order("keep")
	l.wantEnd(70)
	_, findings, _ := strings.Cut(l.errs.String(), "check:\n")
	if said := findings + w.text(); !strings.Contains(said, "/stays changed since") || strings.Count(said, "has a lease on it") != 1 ||
		!strings.Contains(said, "/writer has a lease (F_SETLEASE) that a copy would break") {
		t.Errorf("%q", said)
	}
}
