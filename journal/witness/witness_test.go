package witness_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/test/progtest"
)

const initWord = "serve-as-init"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == initWord {
		if err := sandbox.Serve(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// pod is a pid namespace with a witness of dir.
type pod struct {
	*sandbox.Sandbox
	t   testing.TB
	dir string
	out string // file that takes what the programs say
}

// newPod starts an init, with a witness when it is wanted.
func newPod(t testing.TB, dir string, seen bool) *pod {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	n, err := sandbox.Launch(t.Context(), sandbox.Config{Cmd: sandbox.Command(t.Context(), exe, initWord)})
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOSPC) {
		t.Skipf("no user namespaces here: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	p := &pod{Sandbox: n, t: t, dir: dir, out: filepath.Join(t.TempDir(), "out")}
	if seen {
		p.order(witness.Order{Op: witness.Open, Dirs: []string{dir}, Key: "test"})
	}
	return p
}

func (p *pod) order(o witness.Order) witness.Answer {
	p.t.Helper()
	a, err := p.Files(p.t.Context(), o)
	if err != nil {
		p.t.Fatalf("%s: %v", o.Op, err)
	}
	return a
}

// start starts a program in the directory.
func (p *pod) start(argv ...string) pid1.Process {
	p.t.Helper()
	out, err := os.OpenFile(p.out, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer out.Close()
	null, err := os.Open(os.DevNull)
	if err != nil {
		p.t.Fatal(err)
	}
	defer null.Close()
	x, err := p.Start(p.t.Context(), pid1.Spec{Umask: -1, Path: argv[0], Argv: argv, Env: os.Environ(), Dir: p.dir}, null, out, out)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = x.Pidfd.Close() })
	return x
}

// run runs a program to its end, and returns what all of them said.
func (p *pod) run(argv ...string) string {
	p.t.Helper()
	x := p.start(argv...)
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	if ws, err := p.Wait(ctx, x.Inner); err != nil || ws != 0 {
		p.t.Errorf("%v ended with %#x (%v)", argv, uint32(ws), err)
	}
	return p.said()
}

func (p *pod) said() string {
	p.t.Helper()
	b, err := os.ReadFile(p.out)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(b)
}

// TestNobodyCanTell: every call returns what it returns without a witness.
func TestNobodyCanTell(t *testing.T) {
	prog := progtest.Build(t, "testdata/calls.c")
	plain := newPod(t, t.TempDir(), false).run(prog)
	for _, epoch := range []job.Epoch{0, 1} { // before the first one there is nothing to note
		p := newPod(t, t.TempDir(), true)
		if epoch > 0 {
			p.order(witness.Order{Op: witness.Begin, Epoch: epoch})
		}
		if seen := p.run(prog); plain == "" || plain != seen {
			t.Errorf("epoch %d: %s", epoch, differences(plain, seen))
		}
	}
}

// TestReadsGoOn: nor does a program notice that its opens for reading are announced, as on NFS.
func TestReadsGoOn(t *testing.T) {
	prog := progtest.Build(t, "testdata/calls.c")
	plain := newPod(t, t.TempDir(), false).run(prog)
	p := newPod(t, t.TempDir(), false)
	p.order(witness.Order{Op: witness.Open, Dirs: []string{p.dir}, Key: "test"})
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	if seen := p.run(prog); plain == "" || plain != seen {
		t.Error(differences(plain, seen))
	}
	p.order(witness.Order{Op: witness.Begin, Epoch: 2})
	p.run("/bin/sh", "-c", "cat /etc/passwd /proc/self/stat /no/such/file; :")
	if a := p.order(witness.Order{Op: witness.Begin, Epoch: 3}); len(a.Outside)+len(a.Notes) > 0 {
		t.Errorf("reading was taken for a change: %+v", a)
	}
}

// TestReallyRemoved: a program notices no difference when it removes the directory that it is
// in, or a file that it has locked.
func TestReallyRemoved(t *testing.T) {
	const script = `exec 9<lock; rm lock; stat -L -c %h /proc/self/fd/9
		cd d && rmdir ../d && echo new >../result; readlink /proc/self/cwd; cd -P .. && pwd -P && ls`
	var said []string
	for _, seen := range []bool{false, true} {
		dir := t.TempDir()
		if err := errors.Join(os.Mkdir(filepath.Join(dir, "d"), 0o700), os.WriteFile(filepath.Join(dir, "lock"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		p := newPod(t, dir, seen)
		if seen {
			p.order(witness.Order{Op: witness.Begin, Epoch: 1})
		}
		said = append(said, strings.ReplaceAll(p.run("/bin/sh", "-c", script), dir, "DIR"))
	}
	if want := "0\nDIR/d (deleted)\nDIR\nresult\n"; said[0] != want || said[1] != want {
		t.Errorf("%q", said)
	}
}

// TestOutside: files in other directories are covered, so the next epoch only lists them as written.
func TestOutside(t *testing.T) {
	p, other := newPod(t, t.TempDir(), true), t.TempDir()
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	p.run("/bin/sh", "-c", `echo > inside; echo > /dev/null; echo > /dev/stdout; : < /etc/passwd
		ln -s $0/far near; echo > near; echo > $0/new; mv $0/new $0/newer; echo > $0/no/such || :`, other)
	want := []string{other + "/far", other + "/newer"}
	if a := p.order(witness.Order{Op: witness.Begin, Epoch: 2}); slices.ContainsFunc(want, func(name string) bool { _, ok := a.Written[name]; return !ok }) || len(a.Outside)+len(a.Notes) > 0 {
		t.Errorf("%+v, want %v", a, want)
	}
	if a := p.order(witness.Order{Op: witness.Begin, Epoch: 3}); len(a.Written) > 1 { // and the output
		t.Errorf("listed twice: %v", a.Written)
	}
}

// TestUnknownEpoch: errors that callers look for are still those on their side.
func TestUnknownEpoch(t *testing.T) {
	p := newPod(t, t.TempDir(), false)
	if _, err := p.Files(t.Context(), witness.Order{Op: witness.Begin}); !errors.Is(err, witness.ErrNone) {
		t.Errorf("without a witness: %v", err)
	}
	p.order(witness.Order{Op: witness.Open, Dirs: []string{p.dir}, Key: "test"})
	if _, err := p.Files(t.Context(), witness.Order{Op: witness.Back, Epoch: 7, Claim: "x"}); !errors.Is(err, journal.ErrUnknownEpoch) {
		t.Errorf("back to nowhere: %v", err)
	}
}

func differences(want, got string) string {
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	out := fmt.Sprintf("%d lines, want %d\n", len(g), len(w))
	for i := range min(len(w), len(g)) {
		if w[i] != g[i] {
			out += "want " + w[i] + "\n got " + g[i] + "\n"
		}
	}
	return out
}
