package pause

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/test/progtest"
)

// TestWaitsAfterRollback takes a program back to a moment at which its calls
// had waited for most of their time. They have to end before somebody does who
// begins to wait for all of it when the program goes on. The program itself
// looks that none ends too early.
func TestWaitsAfterRollback(t *testing.T) {
	const wait = 1500 * time.Millisecond
	p := start(t, progtest.Build(t, "../process/ptrace/testdata/waits.c"), "1500", "1")
	pod, dir := newPod(t, nil, p)
	time.Sleep(wait / 3)
	checkpoint(t, pod, dir, 1)
	time.Sleep(wait / 2)
	checkpoint(t, pod, dir, 2)
	rollBack(t, pod, 2, 1)
	rollBack(t, pod, 2, 2) // out of calls that were given what is left
	anew := time.After(wait)
	p.wait()
	select {
	case <-anew:
		t.Error("calls waited anew")
	default:
	}
	_ = p.cmd.Stdout.(io.Closer).Close()
	out, _ := io.ReadAll(p.out)
	if !strings.HasSuffix(string(out), "fine\n") {
		t.Errorf("program said %q", out)
	}
	t.Log(strings.ReplaceAll(string(out), "\n", ", "))
}

// TestWaitsAfterRefusal: what a rollback that is refused interrupts goes on for the
// time that is left, as if there had been none.
func TestWaitsAfterRefusal(t *testing.T) {
	const wait = 1200 * time.Millisecond
	p := start(t, progtest.Build(t, "../process/ptrace/testdata/waits.c"), "1200", "1")
	errlog := p.cmd.Stderr.(*os.File)
	p.ext = p.ext[:1] // stderr is a file of its own
	if _, err := errlog.WriteString("x"); err != nil {
		t.Fatal(err)
	}
	pod, dir := newPod(t, nil, p)
	checkpoint(t, pod, dir, 1)
	if err := errlog.Truncate(0); err != nil {
		t.Fatal(err)
	}
	time.Sleep(wait / 2)
	if _, err := pod.Stop(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	var no *Refusal
	if _, err := pod.Rollback(testCtx(t), 1, 1); !errors.As(err, &no) {
		t.Errorf("got %v, want a refusal", err)
	}
	if err := pod.Close(); err != nil {
		t.Fatal(err)
	}
	anew := time.After(wait)
	p.wait()
	select {
	case <-anew:
		t.Error("calls waited anew")
	default:
	}
}

// TestSignalOfAnEpoch: a signal that was pending at a checkpoint interrupts the
// call that the program was in, also after a rollback.
func TestSignalOfAnEpoch(t *testing.T) {
	exe := progtest.Build(t, "../process/ptrace/testdata/woken.c")
	for _, ms := range []string{"-1", "60000"} {
		p := start(t, exe, "epoll", ms, "stay")
		await(t, "the program waits", func() bool {
			b, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", p.pid()))
			return err == nil && strings.HasPrefix(string(b), fmt.Sprint(arch.SysEpollWait, " "))
		})
		heard := make(chan string)
		go func() {
			defer close(heard)
			for line, err := p.out.ReadString('\n'); err == nil; line, err = p.out.ReadString('\n') {
				heard <- line
			}
		}()
		fine := func(when string) {
			t.Helper()
			select {
			case line := <-heard:
				if line != "fine\n" {
					t.Fatalf("%s it says %q", when, line)
				}
			case <-time.After(5 * time.Second):
				t.Fatalf("%s the call waits on", when)
			}
		}
		pod, dir := newPod(t, nil, p)
		ctx := testCtx(t)
		if _, err := pod.Freeze(ctx, 1); err != nil {
			t.Fatal(err)
		}
		if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		for _, s := range []func() (*Report, error){
			func() (*Report, error) { return pod.CaptureSend(ctx, 1) },
			func() (*Report, error) { return pod.CaptureRecv(ctx, 1) },
			func() (*Report, error) { return pod.Resume(ctx, 1, nil) },
			func() (*Report, error) { _, err := pod.Write(ctx, 1, dir, image.Options{}, Extra{}); return nil, err },
		} {
			if _, err := s(); err != nil {
				t.Fatal(err)
			}
		}
		if err := pod.Commit(ctx, 1); err != nil {
			t.Fatal(err)
		}
		fine("after the checkpoint")
		rollBack(t, pod, 1, 1)
		fine("after the rollback")
	}
}
