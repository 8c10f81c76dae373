package pause

import (
	"context"
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// A child with several threads is killed before each step of the stall. No step waits for it, the epoch cannot be written,
// and the next one does not follow at once.
func TestDeathInACheckpoint(t *testing.T) {
	threads := build(t, "crowd")
	for killed := range 3 {
		p := start(t, "/bin/sh", "-c", `"$0" threads 20; exec sleep 60`, threads)
		pod, dir := newPod(t, nil, p)
		ctx, child := testCtx(t), onlyChild(t, p.pid())
		_, err := pod.Freeze(ctx, 1)
		formattest.Must(t, err)
		resume := func(ctx context.Context, e job.Epoch) (*Report, error) { return pod.Resume(ctx, e, nil) }
		for i, step := range []func(context.Context, job.Epoch) (*Report, error){pod.CaptureSend, pod.CaptureRecv, resume} {
			if i == killed {
				formattest.Must(t, unix.Kill(child, unix.SIGKILL))
			}
			if _, err = step(ctx, 1); err != nil {
				break
			}
		}
		if no, ok := errors.AsType[*Refusal](err); !ok || !no.Retry {
			t.Errorf("killed before step %d: %v", killed, err)
		}
		if _, err := pod.Write(ctx, 1, dir, image.Options{}, Extra{}); err == nil {
			t.Errorf("killed before step %d: the epoch was written", killed)
		}
		formattest.Must(t, pod.Abandon(ctx, 1))
		await(t, "the parent to reap its child", func() bool {
			_, err := procfs.ReadStat(child)
			return err != nil
		})
		if _, err := pod.Freeze(ctx, 2); !errors.As(err, new(*Refusal)) {
			t.Errorf("killed before step %d: the next checkpoint: %v", killed, err)
		}
	}
}
