package proctool

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/restart"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/wishes"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// withoutJournal skips a fixture whose files go back with a journal only: the pods
// here have none.
func withoutJournal(t *testing.T, x fixture) {
	if x.files == "undo" {
		t.Skip("needs a journal of its files")
	}
}

// faulty starts a fixture and makes the calls of a pod of it fail.
func faulty(t *testing.T, w *world, x fixture, argv []string, sites *progtest.Sites) (*life, *engine.Session, *progtest.Fault) {
	withoutJournal(t, x)
	w.file = true
	l := w.start(append([]string{"run"}, argv...)...)
	w.until("step 0 ")
	f := &progtest.Fault{Sites: sites}
	pod, err := solo.NewSession(kernel.New(f.Hook), l.pid, job.FilePolicy(cmp.Or(x.files, "truncate")), solo.Outsiders{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pod.Close() })
	return l, pod, f
}

// TestCheckpointFaults makes every call of a checkpoint's stall fail once, by the
// place in the source where it is made (with LAM_TEST_LONG every single one, here
// and below); the program must not notice.
func TestCheckpointFaults(t *testing.T) {
	tier.Engine(t)
	sites := progtest.EachSite(t)
	eachFixture(t, func(t *testing.T, w *world, x fixture, argv []string, want string) {
		l, pod, f := faulty(t, w, x, argv, sites)
		for epoch, hit := job.Epoch(1), "none"; hit != ""; epoch++ {
			f.Arm(int(epoch)) //nolint:gosec // small
			err := (&Checkpoint{PID: l.pid, Epoch: epoch}).Capture(t.Context(), pod)
			hit = f.Arm(0)
			t.Logf("%s: %v", hit, err)
			if aerr := pod.Abandon(t.Context(), epoch); aerr != nil {
				t.Fatalf("%s: abandon: %v", hit, aerr)
			}
			if st, serr := procfs.ReadStatus(l.pid); serr != nil || (st.TracerPid != 0) != kernel.InterceptsByPtrace() {
				t.Fatalf("%s: %+v %v", hit, st, serr)
			}
			if engine.Transient(err) {
				hit = "refused for the moment"
			} else if hit == "" && err != nil {
				t.Fatalf("undisturbed checkpoint: %v", err)
			}
		}
		w.open()
		l.wantEnd(x.exit)
		if got := w.text(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	})
}

// TestRollbackFaults makes every call of a rollback fail once, likewise. What could
// not be put back is told, stands still, and goes back at the next attempt.
func TestRollbackFaults(t *testing.T) {
	tier.Engine(t)
	sites := progtest.EachSite(t)
	eachFixture(t, func(t *testing.T, w *world, x fixture, argv []string, want string) {
		l, pod, f := faulty(t, w, x, argv, sites)
		w.until("step 2 ")
		d, err := solo.OpenDir(filepath.Join(w.dir, "ckpt"), true)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = d.Close() }()
		c := &Checkpoint{PID: l.pid, Epoch: 1, Patience: wishes.Patience}
		if err := c.Take(t.Context(), pod, d, image.Options{}); err != nil {
			t.Fatal(err)
		}
		img, err := d.Open(c.Epoch, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := pod.Pod.Adopt(t.Context(), img, nil); err != nil {
			t.Fatal(err)
		}
		for gen, hit := uint64(1), "none"; hit != ""; gen += 2 {
			w.until("step 3 ")
			if _, err := pod.Stop(t.Context()); err != nil {
				t.Fatal(err)
			}
			f.Arm(int(gen+1) / 2) //nolint:gosec // small
			_, err := pod.Rollback(t.Context(), c.Epoch, gen)
			hit = f.Arm(0)
			t.Logf("%s: %v", hit, err)
			if err != nil && hit == "" {
				t.Fatalf("undisturbed rollback: %v", err)
			}
			if err != nil {
				if _, again := pod.Rollback(t.Context(), c.Epoch, gen+1); again != nil {
					t.Fatalf("after %s (%v): %v", hit, err, again)
				}
			}
			if _, err := pod.Release(t.Context(), false); err != nil {
				t.Fatalf("after %s: release: %v", hit, err)
			}
		}
		w.open()
		l.wantEnd(x.exit)
		if got := w.text(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	})
}

// TestRestartFaults makes every call of a restart fail once, by the place in the
// source where it is made: nothing is left of it, and the next attempt in the same
// namespaces succeeds.
func TestRestartFaults(t *testing.T) {
	tier.Engine(t)
	sites := progtest.EachSite(t)
	eachFixture(t, func(t *testing.T, w *world, f fixture, argv []string, want string) {
		withoutJournal(t, f)
		w.file = true
		l := w.start(append([]string{"run"}, argv...)...)
		w.until("step 4 ")
		var c Checkpoint
		w.lam(&c, append([]string{"checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt"}, f.policy()...)...)
		l.wantEnd(128 + int(unix.SIGKILL))
		w.open()
		restartFaults(t, w, f, want, sites)
	})
}

func restartFaults(t *testing.T, w *world, x fixture, want string, sites *progtest.Sites) {
	ctx := t.Context()
	n, err := solo.StartNamespace(ctx, sandbox.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = n.Close() }()
	f := &progtest.Fault{Sites: sites}
	for k := 1; ; k++ {
		img, err := solo.OpenImage(filepath.Join(w.dir, "ckpt"))
		if err != nil {
			t.Fatal(err)
		}
		f.Arm(k)
		built, err := solo.Rebuild(ctx, kernel.New(f.Hook), n, img, migrate.Config{Files: job.FilePolicy(x.files)}, &solo.Extras{})
		hit := f.Arm(0)
		t.Logf("%s: %v", hit, err)
		if cerr := img.Close(); cerr != nil {
			t.Fatal(cerr)
		}
		if err == nil && hit != "" && x.name == "tcp" { // its end would hold the addresses for a minute
			if err := built.Close(); err != nil {
				t.Fatal(err)
			}
			continue
		}
		if err == nil { // in spite of the failure, if there was one
			runOn(t, w, n, built, img.Manifest(), x, want, hit)
			if hit == "" {
				return
			}
			continue
		}
		if hit == "" {
			t.Fatalf("undisturbed attempt: %v", err)
		}
		if left := leftOver(n.PID()); left != "" {
			t.Fatalf("%s: %s is left: %v", hit, left, err)
		}
	}
}

// runOn lets a program that was restarted run to its end, which has to be that of
// an undisturbed run.
func runOn(t *testing.T, w *world, n *sandbox.Sandbox, built *restart.Pod, m *image.Manifest, x fixture, want, hit string) {
	if hit == "" {
		progtest.WantSettled(t, job.Texts(built.Notes())...)
	}
	root := m.Ranks[0]
	s, err := solo.NewSession(kernel.New(nil), built.Processes.PIDs()[root], "", solo.Outsiders{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err = s.Restore(t.Context(), built, m); err == nil {
		_, err = solo.Release(t.Context(), s)
	}
	if err = errors.Join(err, s.Close()); err != nil {
		t.Fatalf("after %q: %v", hit, err)
	}
	ws, err := n.Wait(t.Context(), root)
	for err == nil && ws.Signal() == unix.SIGKILL { // of an attempt that failed
		ws, err = n.Wait(t.Context(), root)
	}
	if got := w.text(); err != nil || ws != unix.WaitStatus(x.exit<<8) || got != want {
		t.Fatalf("after %q: status %#x (%v)\n%s\nwant:\n%s", hit, uint32(ws), err, got, want)
	}
}

// leftOver names a child of init that is not about to end.
func leftOver(init int) (left string) {
	for range 2000 {
		left = ""
		kids, err := procfs.Children(init)
		if err != nil {
			return err.Error()
		}
		for _, kid := range kids {
			exe, _ := os.Readlink("/proc/" + strconv.Itoa(kid) + "/exe")
			if st, err := procfs.ReadStat(kid); err == nil && st.State != 'Z' && exe != "" {
				left = exe
			}
		}
		if left == "" {
			return ""
		}
		time.Sleep(time.Millisecond)
	}
	return left
}
