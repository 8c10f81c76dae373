package pause

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// withoutRoom returns the pod of a job that has no room for copies, and whether its brake holds the ranks.
func withoutRoom(t *testing.T, p *program) (*Pod, *image.JobDir, *atomic.Bool) {
	t.Helper()
	pod, dir := newPod(t, nil, p)
	held := &atomic.Bool{}
	pod.cfg.Budget, pod.cfg.Hold = 1, func(_ context.Context, stand bool) error { held.Store(stand); return nil }
	pod.group.cfg = pod.cfg
	return pod, dir, held
}

// TestLinger: ranks whose memory neither a copy nor a fork can keep stay frozen after Resume, even
// with a SIGCONT, until the epoch is written or given up. Such jobs once had no checkpoint.
func TestLinger(t *testing.T) {
	shared := fmt.Sprintf("/dev/shm/pause-room-%d", os.Getpid())
	if err := os.WriteFile(shared, bytes.Repeat([]byte("x"), 4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.Remove(shared) }()
	for program, args := range map[string][]string{"reaper": nil, "script": {"open 5 " + shared, "wait"}} {
		t.Run(program, func(t *testing.T) {
			p := start(t, build(t, program), args...)
			pod, dir, held := withoutRoom(t, p)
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
				if err != nil || !r.Held || !held.Load() {
					t.Fatalf("epoch %d: %v, %+v, held %v", e, err, r, held.Load())
				}
				want := frozenMemory(t, pod)
				err = unix.Kill(p.pid(), unix.SIGCONT)
				if st, serr := proc.ReadStatus(p.pid()); errors.Join(err, serr) != nil || st.TracerPid == 0 {
					t.Fatalf("epoch %d: not frozen after Resume: %v, %v", e, err, serr)
				}
				if end(e, want); held.Load() {
					t.Errorf("epoch %d: the brake still holds", e)
				}
				runsFree(t, p.pid(), "after the epoch")
			}
		})
	}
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
	pod, _, _ := withoutRoom(t, p)
	if _, err := capture(testCtx(t), pod, 1); err == nil || !strings.Contains(err.Error(), "no room for a copy of") || !strings.Contains(err.Error(), large) {
		t.Errorf("checkpoint: %v", err)
	}
	if err := pod.Abandon(testCtx(t), 1); err != nil {
		t.Fatal(err)
	}
	runsFree(t, p.pid(), "after the refusal")
}
