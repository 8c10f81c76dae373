package proctool

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
)

// TestFilesOfRestart: a file without a name comes back; one with a name is the
// one that the program had, or none: what stands in its place stays as it is.
func TestFilesOfRestart(t *testing.T) {
	tier.Engine(t)
	w := newWorld(t)
	w.file = true
	l := w.start("run", "perl", "-e", `$| = 1; open(F, ">", "data"); sysopen(T, ".", 020200002, 0600) or die "$!";
		syswrite F, "one\n"; syswrite T, "one\n"; print "step 1 ok\n";
		until (-e "gate") { select(undef, undef, undef, 0.01) }
		syswrite F, "two\n"; syswrite T, "two\n"; sysseek(T, 0, 0); sysread(T, $x, 99); print $x`)
	w.until("step 1 ")
	var c Checkpoint
	w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
	l.wantEnd(128 + int(unix.SIGKILL))
	w.open()

	at := func(name string) string { return filepath.Join(w.dir, name) }
	w.write("victim", []byte("what somebody else wrote\n"))
	if err := errors.Join(os.Rename(at("data"), at("kept")), os.Symlink("victim", at("data"))); err != nil {
		t.Fatal(err)
	}
	for _, why := range []string{"a symbolic link stands in its path", "is another file than at the checkpoint"} {
		if out, code := w.tryLam("restart", "--files", "truncate", "ckpt"); code != 70 || !strings.Contains(out, why) {
			t.Errorf("want %q: exit code %d: %s", why, code, out)
		}
		if b, err := os.ReadFile(at("victim")); err != nil || string(b) != "what somebody else wrote\n" {
			t.Errorf("victim has %q (%v)", b, err)
		}
		if err := errors.Join(os.Remove(at("data")), os.Link(at("victim"), at("data"))); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Rename(at("kept"), at("data")); err != nil {
		t.Fatal(err)
	}
	w.start("restart", "ckpt").wantEnd(0)
	if b, err := os.ReadFile(at("data")); err != nil || string(b) != "one\ntwo\n" || w.text() != "step 1 ok\none\ntwo\n" {
		t.Errorf("data has %q (%v), output %q", b, err, w.text())
	}
}

// TestImageOfOthers: an image that somebody else can write is code of his, and
// neither restarted nor loaded into a program.
func TestImageOfOthers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away; TestBelongsTo of package image has the rules")
	}
	w := newWorld(t)
	l := w.start("run", build(t, "worker"), "0", "4000", "4", "/dev/null")
	w.until("step 1 ")
	var c Checkpoint
	w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt")
	if err := os.Chown(filepath.Join(w.dir, "ckpt"), 1500, 1500); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"restart", "ckpt"}, {"rollback", "--pid", pidArg(l), "ckpt"}, {"checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt"}} {
		if out, code := w.tryLam(args...); code == 0 || !strings.Contains(out, "ckpt belongs to uid 1500, not to 0") {
			t.Errorf("%v: exit code %d: %s", args, code, out)
		}
	}
	if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.wantEnd(128 + int(unix.SIGKILL))
}
