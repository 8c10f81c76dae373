package proctool

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
)

// TestJail: a process that cannot get back to what is outside of its root directory is refused
// in place. A restart gives it that before it locks it in.
func TestJail(t *testing.T) {
	for thing, c := range map[string]struct{ way, why string }{
		"working directory outside of a chroot": {"rollback", "it has left /"},
		"mapping outside of a chroot":           {"rollback", "it has unmapped /"},
		"chroot since":                          {"rollback", "its root directory has become /"},
		"unix socket inside of a chroot":        {"checkpoint", "unix sockets with paths"},
	} {
		t.Run(thing, func(t *testing.T) {
			t.Parallel()
			wantRefused(t, "jail", c.way, c.why, thing)
		})
	}
	said, err := things(t, "jail", ways()["restart"], "chroot", "working directory outside of a chroot", "mapping outside of a chroot")
	if err != nil {
		t.Fatal(err)
	}
	compare(t, said, nil)
}

// TestJailOfFirst: the files and message queues of a program are found although its first process is locked in.
func TestJailOfFirst(t *testing.T) {
	tier.Engine(t)
	if os.Geteuid() != 0 {
		t.Skip("chroot(2) needs root")
	}
	w := newWorld(t)
	w.file = true
	l := w.start("run", "perl", "-e", `$| = 1; chroot(".") or die "$!";
		$q = "q"; syscall(3, syscall(240, $q, 0102, 0600, 0)); print "step 1 ok\n";
		until (-e "/gate") { select(undef, undef, undef, 0.01) } print -e "/proc" ? "free\n" : syscall(241, $q) ? "no queue\n" : "fine\n"`)
	w.until("step 1 ")
	w.lam(&Checkpoint{}, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	l = w.start("restart", "ckpt")
	w.lam(&Rollback{}, "rollback", "--pid", pidArg(l), "ckpt")
	w.open()
	l.wantEnd(0)
	if !strings.HasSuffix(w.text(), "fine\n") {
		t.Errorf("%q", w.text())
	}
}
