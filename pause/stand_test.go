package pause

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// withoutRoom returns the pod of a job that has no room for copies.
func withoutRoom(t *testing.T, p *program) (*Pod, *image.JobDir) {
	t.Helper()
	pod, dir, left := scarce(t, BackingAuto, p)
	pod.cfg.Budget = 1
	newPool(pod, nil, func(...int) int64 { return left.Load() })
	return pod, dir
}

// awaitLinger waits until the ranks linger, or have resumed.
func awaitLinger(t *testing.T, pod *Pod, want bool) {
	t.Helper()
	await(t, fmt.Sprintf("the ranks linger: %v", want), func() bool {
		pod.mu.Lock()
		defer pod.mu.Unlock()
		return want == (pod.lingers() && pod.tree.Holds())
	})
}

// kill kills a program, and waits until it runs no more.
func kill(t *testing.T, p *program) {
	t.Helper()
	if err := unix.Kill(p.pid(), unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	await(t, "the program ends", func() bool { return ptrace.Ended(p.pid()) })
}

// sharing returns the arguments with which script has 4 MB of shared memory.
func sharing(t *testing.T) []string {
	t.Helper()
	shared := fmt.Sprintf("/dev/shm/pause-room-%d", os.Getpid())
	if err := os.WriteFile(shared, bytes.Repeat([]byte("x"), 4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(shared) })
	return []string{"open 5 " + shared, "wait"}
}

// TestLinger: ranks whose memory has no room in the buffer stay frozen after Resume, even
// with a SIGCONT, until the epoch is written or given up. Such jobs once had no checkpoint.
func TestLinger(t *testing.T) {
	for program, args := range map[string][]string{"reaper": nil, "script": sharing(t)} {
		t.Run(program, func(t *testing.T) {
			p := start(t, build(t, program), args...)
			pod, dir := withoutRoom(t, p)
			for i, end := range []func(e job.Epoch, want []map[kernel.Range][]byte){
				func(e job.Epoch, want []map[kernel.Range][]byte) {
					keepEpoch(t, pod, dir, e)
					compareWritten(t, pod.committed, dir, e, want)
				},
				func(e job.Epoch, _ []map[kernel.Range][]byte) {
					if err := pod.Abandon(testCtx(t), e); err != nil {
						t.Fatal(err)
					}
				},
				func(job.Epoch, []map[kernel.Range][]byte) { rollbackCompared(t, pod, 1) },
			} {
				e := job.Epoch(i + 1)
				r, err := capture(testCtx(t), pod, e)
				if err != nil || !r.Held {
					t.Fatalf("epoch %d: %v, %+v", e, err, r)
				}
				want := frozenMemory(t, pod)
				err = unix.Kill(p.pid(), unix.SIGCONT)
				if st, serr := procfs.ReadStatus(p.pid()); errors.Join(err, serr) != nil || st.TracerPid == 0 {
					t.Fatalf("epoch %d: not frozen after Resume: %v, %v", e, err, serr)
				}
				end(e, want)
				runsFree(t, p.pid(), "after the epoch")
			}
		})
	}
}

// TestNoImageComes: the ranks go on without an Abandon, which may be lost or wait for the Write.
func TestNoImageComes(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		t.Run(fmt.Sprintf("the write hangs: %v", hangs), func(t *testing.T) {
			p := start(t, build(t, "script"), sharing(t)...)
			pod, dir := withoutRoom(t, p)
			if !hangs {
				pod.writeDue = time.Millisecond
			}
			mustCapture(t, pod, 1, "held")
			ctx, cancel := context.WithCancel(testCtx(t))
			defer cancel()
			failed := make(chan error, 1)
			write := func() {
				_, err := pod.Write(ctx, 1, dir, image.Options{}, Extra{})
				failed <- err
			}
			if hangs {
				snap := pod.tentative
				cure := hangWrites(pod)
				go write()
				await(t, "the Write has begun", snap.used)
				cancel()
				awaitLinger(t, pod, false)
				cure()
			} else {
				awaitLinger(t, pod, false)
				write()
			}
			if <-failed == nil {
				t.Error("there is an image of ranks that ran")
			}
			runsFree(t, p.pid(), "without an image")
		})
	}
}

// TestEndWhileLingering: the end of a rank may have changed shared memory, so there is no image.
func TestEndWhileLingering(t *testing.T) {
	p := start(t, build(t, "script"), sharing(t)...)
	pod, dir := withoutRoom(t, p)
	mustCapture(t, pod, 1, "held")
	kill(t, p)
	if _, err := pod.Write(testCtx(t), 1, dir, image.Options{}, Extra{}); !errors.As(err, new(*Refusal)) || !strings.Contains(err.Error(), "killed") {
		t.Errorf("write: %v", err)
	}
}

// TestGiveWayWhileLingering: the ranks go on at once, as no image is coming.
func TestGiveWayWhileLingering(t *testing.T) {
	p := start(t, build(t, "script"), sharing(t)...)
	pod, _, left := scarce(t, BackingCopy, p)
	pod.cfg.Budget = 3 << 20 // enough for its private memory
	newPool(pod, nil, func(...int) int64 { return left.Load() })
	mustCapture(t, pod, 1, "held")
	short(pod, left)
	if pod.tentative != nil {
		t.Fatal("the epoch is kept")
	}
	runsFree(t, p.pid(), "after the epoch gave way")
}

// TestNoLingerForFiles: ranks of other pods may write to a file while this pod stands, so its contents
// are copied in the stall or not at all.
func TestNoLingerForFiles(t *testing.T) {
	large := t.TempDir() + "/large"
	if err := os.WriteFile(large, bytes.Repeat([]byte("x"), 4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	p := start(t, build(t, "script"), "open 5 "+large, "wait")
	if err := os.Remove(large); err != nil {
		t.Fatal(err)
	}
	pod, _ := withoutRoom(t, p)
	if _, err := capture(testCtx(t), pod, 1); err == nil || !strings.Contains(err.Error(), "no room for a copy of") || !strings.Contains(err.Error(), large) {
		t.Errorf("checkpoint: %v", err)
	}
	if err := pod.Abandon(testCtx(t), 1); err != nil {
		t.Fatal(err)
	}
	runsFree(t, p.pid(), "after the refusal")

	// The marks show that no other pod has the file.
	marks := t.TempDir()
	pod.sharing.Dir = func() string { return marks }
	mustCapture(t, pod, 2, "held")
	if err := pod.Abandon(testCtx(t), 2); err != nil {
		t.Fatal(err)
	}
}
