package proctool

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/migrate"
)

// TestFilesGoBack: with a witness, a program that goes back to its checkpoint several times,
// and is then killed and rebuilt, finds its files each time as they were, too.
func TestFilesGoBack(t *testing.T) {
	eachOf(t, "", "testdata", append(fixtures(), fixture{name: "interrupts"}), func(t *testing.T, w *world, x fixture, argv []string, want string) {
		skipWithout(t, x.rollbackNeeds)
		n := w.witnessed()
		out, err := os.OpenFile(w.out, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = out.Close() }()
		null, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = null.Close() }()
		p, err := n.Start(t.Context(), pid1.Spec{Umask: -1, PID: job.FirstPID, Path: argv[0], Argv: argv, Env: os.Environ(), Dir: w.dir}, null, out, out)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = p.Pidfd.Close() }()
		w.until("step 2 ")
		img := w.backAndForth(n, p)
		if err := n.Close(); err != nil { // with the program
			t.Fatal(err)
		}
		n = w.witnessed()
		w.files(n, witness.Order{Op: witness.Back, Epoch: img.Manifest().Epoch, Claim: "restart"})
		built, err := solo.Rebuild(t.Context(), kernel.New(nil), n, img, migrate.Config{}, &solo.Extras{})
		if err != nil {
			t.Fatal(err)
		}
		w.open()
		runOn(t, w, n, built, img.Manifest(), x, want, "restart")
		w.files(n, witness.Order{Op: witness.End})
	})
}

// witnessed starts private namespaces with a witness of the world's directory.
func (w *world) witnessed() *sandbox.Sandbox {
	w.t.Helper()
	n, err := solo.StartNamespace(w.t.Context(), sandbox.Spec{})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = n.Close() })
	w.files(n, witness.Order{Op: witness.Open, Dirs: []string{w.dir}, Key: "test"})
	return n
}

func (w *world) files(n *sandbox.Sandbox, o witness.Order) {
	w.t.Helper()
	if a, err := n.Files(w.t.Context(), o); err != nil || len(a.Notes) > 0 {
		w.t.Fatalf("%s: %v %v", o.Op, a.Notes, err)
	}
}

// backAndForth takes a checkpoint and rolls back to it three times.
func (w *world) backAndForth(n *sandbox.Sandbox, p pid1.Process) *image.Reader {
	t := w.t
	t.Helper()
	pod, err := solo.NewSession(kernel.New(nil), p.Outer, "truncate", solo.Outsiders{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = pod.Close() }()
	d, err := solo.OpenDir(filepath.Join(w.dir, "ckpt"), true)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = d.Close() }()
	c := &Checkpoint{PID: p.Outer, Epoch: 1} // a later one where it was given up and taken again
	c.Captured = func() error {
		_, err := n.Files(t.Context(), witness.Order{Op: witness.Begin, Epoch: c.Epoch, Writers: writersOf(t, p.Outer)})
		return err
	}
	for err = c.Take(t.Context(), pod, d, image.Options{}); engine.Transient(err); {
		err = c.Take(t.Context(), pod, d, image.Options{})
	}
	if err != nil {
		t.Fatal(err)
	}
	img, err := d.Open(c.Epoch, 0)
	if err == nil {
		err = pod.Pod.Adopt(t.Context(), img, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, at := range []string{"step 3 ", "step 7 ", "step 5 "} {
		w.until(at)
		if _, err := pod.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.files(n, witness.Order{Op: witness.Back, Epoch: c.Epoch, Claim: fmt.Sprint("rollback", i)})
		_, err := pod.Rollback(t.Context(), c.Epoch, uint64(i+1)) //nolint:gosec // small
		if err == nil {
			_, err = pod.Release(t.Context(), false)
		}
		if err != nil {
			t.Fatalf("rollback %d: %v", i, err)
		}
	}
	if img, err = d.Open(c.Epoch, 0); err != nil { // the pod closes its own
		t.Fatal(err)
	}
	return img
}

// writersOf lists what the processes of a tree have open for writing.
func writersOf(t *testing.T, root int) (out []witness.Writer) {
	t.Helper()
	all, err := procfs.Tree(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range all {
		st, err := procfs.ReadStatus(pid)
		if err != nil {
			t.Fatal(err)
		}
		if st.State == 'Z' { // on older kernels only root may list its descriptors
			continue
		}
		fds, err := procfs.FDs(pid)
		if err != nil {
			t.Fatal(err)
		}
		for _, fd := range fds {
			info, err := procfs.ReadFDInfo(pid, fd)
			if err != nil || info.Flags&unix.O_ACCMODE == unix.O_RDONLY {
				continue
			}
			out = append(out, witness.Writer{
				PID: st.Inner(), FD: fd, Lowest: fd, Highest: fd,
				Append: info.Flags&unix.O_APPEND != 0, Update: info.Flags&unix.O_ACCMODE == unix.O_RDWR,
			})
		}
	}
	return out
}
