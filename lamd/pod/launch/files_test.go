package launch

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/progtest"
)

// What ranks do to files since an epoch is taken back. They are lent no rights: those of root
// have no more of them than others.
func TestFiles(t *testing.T) {
	for _, uid := range []int{0, 1234} {
		t.Run(strconv.Itoa(uid), func(t *testing.T) { filesOf(t, Owner{uid, uid}) })
	}
}

func filesOf(t *testing.T, who Owner) {
	progtest.InNamespace(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "file")
		if err := os.WriteFile(file+".locked", nil, 0o400); err != nil {
			t.Fatal(err)
		}
		p, out := twoRanks(t, "/bin/sh", "-c", `
			trap 'echo two > $0.$$; mv $0.$$ $0; echo 2' USR1
			(echo > $0.locked) 2> /dev/null && echo wrong
			echo one > $0; echo 1; while :; do :; done`, file)
		p.cfg.Owner = who
		p.cfg.Files = Files{Dirs: []string{dir}, Key: "test"}
		if err := p.Launch(t.Context(), nothing, func(job.Rank) {}); err != nil {
			t.Fatal(err)
		}
		order := func(o witness.Order) {
			t.Helper()
			if _, err := p.Files(t.Context(), o); err != nil {
				t.Fatalf("%s: %v", o.Op, err)
			}
		}
		want := func(said, text string) {
			t.Helper()
			b := make([]byte, len(said))
			if _, err := io.ReadFull(out, b); err != nil || string(b) != said {
				t.Errorf("the ranks said %q (%v), want %q", b, err, said)
			}
			if b, err := os.ReadFile(file); err != nil || string(b) != text {
				t.Errorf("the file has %q (%v), want %q", b, err, text)
			}
		}
		want("1\n1\n", "one\n")
		order(witness.Order{Op: witness.Begin, Epoch: 1})
		if err := p.Signal(unix.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		want("2\n2\n", "two\n")
		if err := p.Holds.Take(t.Context(), ByUser); err != nil {
			t.Fatal(err)
		}
		order(witness.Order{Op: witness.Back, Epoch: 1, Claim: "first"})
		want("", "one\n")
		order(witness.Order{Op: witness.End})
	})
}

func TestNoWitness(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		for _, dirs := range [][]string{nil, {"/no/such/directory"}} {
			p, _ := twoRanks(t, "/bin/true")
			p.cfg.Files.Dirs = dirs
			if err := p.Launch(t.Context(), nothing, func(job.Rank) {}); err != nil {
				t.Fatal(err)
			}
			if _, err := p.Files(t.Context(), witness.Order{Op: witness.Begin, Epoch: 1}); !errors.Is(err, witness.ErrNone) {
				t.Errorf("%v: %v", dirs, err)
			}
		}
	})
}

// TestWitnessThatIsLate: a pod whose directory does not answer in time is not built. It used to
// run without a witness, so that its files did not go back.
func TestWitnessThatIsLate(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		p, _ := twoRanks(t, "/bin/true")
		if err := p.Launch(t.Context(), nothing, nil); err != nil {
			t.Fatal(err)
		}
		var stopped unix.Siginfo
		init := p.InitPID()
		if err := errors.Join(unix.Kill(init, unix.SIGSTOP), unix.Waitid(unix.P_PID, init, &stopped, unix.WSTOPPED, nil)); err != nil {
			t.Fatal(err)
		}
		p.cfg.Files = Files{Dirs: []string{"/work"}, Key: "test"}
		over, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if err := p.watchFiles(over); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "/work") {
			t.Errorf("%v", err)
		}
	})
}
