package proctool

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// eachMappedFile starts a program that counts in a mapped file, and calls test when it has counted to 1.
func eachMappedFile(t *testing.T, test func(t *testing.T, w *world, l *life)) {
	program := build(t, "mappedfile")
	for _, megabytes := range []string{"1", "8"} { // summed whole, and by samples
		for _, pages := range []string{"clean", "dirty"} {
			t.Run(megabytes+" "+pages, func(t *testing.T) {
				w := newWorld(t)
				l := w.start("run", program, megabytes, pages)
				w.until("count 1")
				test(t, w, l)
			})
		}
	}
}

// The image has the contents of a mapped file, so a change to it is rolled back and is no finding.
func TestMappedFileIsRolledBackWithoutAJournal(t *testing.T) {
	eachMappedFile(t, func(t *testing.T, w *world, l *life) {
		w.lam(&Checkpoint{}, "checkpoint", "--files", "truncate", "--pid", pidArg(l), "--out", "ckpt")
		w.write("more", nil)
		w.until("count 2")
		if out, code := w.tryLam("rollback", "--files", "truncate", "--pid", pidArg(l), "ckpt"); code != 0 || strings.Contains(out, "overwritten") {
			t.Errorf("rollback: exit code %d: %s", code, out)
		}
		w.open()
		l.wantEnd(0)
		l = w.start("restart", "--files", "truncate", "ckpt")
		l.wantEnd(0)
		if strings.Contains(l.errs.String(), "overwritten") {
			t.Errorf("restart: %s", &l.errs)
		}
		if got, want := w.text(), "count 1\ncount 2\ncount 2\ncount 2\n"; got != want {
			t.Errorf("output %q, want %q", got, want)
		}
	})
}

func TestVerifySeesStoresThroughAMapping(t *testing.T) {
	eachMappedFile(t, func(t *testing.T, w *world, l *life) {
		w.lam(&Checkpoint{}, "checkpoint", "--files", "verify", "--pid", pidArg(l), "--out", "ckpt")
		w.lam(&Rollback{}, "rollback", "--files", "verify", "--pid", pidArg(l), "ckpt") // unchanged so far
		w.write("more", nil)
		w.until("count 2")
		wantRefused := func(args ...string) {
			if out, code := w.tryLam(append(args, "--files", "verify", "ckpt")...); code == 0 || !strings.Contains(out, "it was overwritten") {
				t.Fatalf("%s: exit code %d: %s", args[0], code, out)
			}
		}
		wantRefused("rollback", "--pid", pidArg(l))
		if err := unix.Kill(l.pid, unix.SIGKILL); err != nil {
			t.Fatal(err)
		}
		l.wantEnd(128 + int(unix.SIGKILL))
		w.open()
		wantRefused("restart")
	})
}
