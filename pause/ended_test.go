package pause

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

func touch(t *testing.T, dir, name string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

// await waits for something that the program does soon.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for limit := time.Now().Add(20 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(limit) {
			t.Fatalf("%s: not in time", what)
		}
	}
}

// TestWaitedSince: a child that had ended at the epoch is there to be waited for
// again, and one that was born since is not. Who may not choose process ids is
// refused, and nothing is changed.
func TestWaitedSince(t *testing.T) {
	dir := t.TempDir()
	p := start(t, build(t, "kids"), "waited", dir)
	pod, images := newPod(t, nil, p)
	checkpoint(t, pod, images, 1)
	touch(t, dir, "go")
	waited := func() bool { return os.Remove(filepath.Join(dir, "waited")) == nil }
	await(t, "the child is waited for", waited)
	if _, err := pod.Stop(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	_, err := pod.Rollback(testCtx(t), 1, 1)
	var no *Refusal
	switch {
	case err == nil:
		if _, err := pod.Release(testCtx(t)); err != nil {
			t.Fatal(err)
		}
		await(t, "the child is waited for again", waited)
	case os.Geteuid() != 0 && errors.As(err, &no):
		if err := pod.Close(); err != nil {
			t.Fatal(err)
		}
	default:
		t.Fatal(err)
	}
	touch(t, dir, "end")
	p.wait()
}

// TestEndedSince: a process that ended since the epoch, and that its parent has
// not waited for, cannot go back. That is found before anything is changed: the
// others run on as they were.
func TestEndedSince(t *testing.T) {
	dir := t.TempDir()
	p := start(t, build(t, "kids"), "alive", dir)
	pod, images := newPod(t, nil, p)
	checkpoint(t, pod, images, 1)
	kids, err := procfs.Children(p.pid())
	if err != nil || len(kids) != 1 {
		t.Fatalf("children %v, %v", kids, err)
	}
	touch(t, dir, "go")
	await(t, "the child ends", func() bool { return ptrace.Ended(kids[0]) })
	if _, err := pod.Stop(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	r, err := pod.Rollback(testCtx(t), 1, 1)
	var no *Refusal
	if !errors.Is(err, ErrLost) || !errors.As(err, &no) || len(r.LostRanks) != 1 {
		t.Fatalf("%+v, %v", r, err)
	}
	if err := pod.Close(); err != nil {
		t.Fatal(err)
	}
	touch(t, dir, "end")
	p.wait()
}

// TestFirstThreadEnded: a process that works on without its first thread is not
// taken for one that has ended.
func TestFirstThreadEnded(t *testing.T) {
	dir := t.TempDir()
	p := start(t, build(t, "kids"), "leader", dir)
	kids, err := procfs.Children(p.pid())
	if err != nil || len(kids) != 1 {
		t.Fatalf("children %v, %v", kids, err)
	}
	await(t, "the first thread ends", func() bool {
		st, err := procfs.ReadStat(kids[0])
		return err != nil || st.State == 'Z'
	})
	pod, _ := newPod(t, nil, p)
	if _, err := pod.Freeze(testCtx(t), 1); !errors.Is(err, ptrace.ErrUnsupported) {
		t.Errorf("%v", err)
	}
	touch(t, dir, "end")
	p.wait()
}

// TestVfork: a process that cannot be stopped now does not hold all others for
// long: the checkpoint may be tried again. What else went wrong is told, too.
func TestVfork(t *testing.T) {
	dir := t.TempDir()
	p := start(t, build(t, "kids"), "vfork", dir)
	await(t, "the parent is held", func() bool {
		st, err := procfs.ReadStat(p.pid())
		return err == nil && st.State == 'D'
	})
	other := start(t, build(t, "big"), "1", "0")
	sys := kernel.New(func(op string, pid int) unix.Errno {
		if op == "ptrace detach" && pid == other.pid() {
			return unix.EIO
		}
		return 0
	})
	pod, _ := newPodBacked(t, sys, BackingAuto, p, other)
	var no *Refusal
	if _, err := pod.Freeze(testCtx(t), 1); !errors.As(err, &no) || !no.Retry || !errors.Is(err, unix.EIO) {
		t.Errorf("%v", err)
	} else if want := fmt.Sprintf("process %d (kids), which is blocked in the kernel", p.pid()); !strings.Contains(err.Error(), want) {
		t.Errorf("no %q in: %v", want, err)
	}
	if err := pod.Close(); err != nil {
		t.Error(err)
	}
	pod, _ = newPod(t, nil, p)
	touch(t, dir, "go")
	await(t, "the parent goes on", func() bool {
		st, err := procfs.ReadStat(p.pid())
		return err == nil && st.State != 'D'
	})
	if _, err := pod.Freeze(testCtx(t), 2); err != nil {
		t.Error(err)
	}
	if err := pod.Abandon(testCtx(t), 2); err != nil {
		t.Error(err)
	}
	touch(t, dir, "end")
	p.wait()
}
