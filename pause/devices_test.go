package pause

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/kernel/devices"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/progtest"
)

// withDevice returns a program that has taken a device since epoch 1.
func withDevice(t *testing.T, path ...string) (*Pod, *program) {
	dir := t.TempDir()
	p := start(t, build(t, "device"), append([]string{dir}, path...)...)
	pod, images := newPod(t, nil, p)
	checkpoint(t, pod, images, 1)
	touch(t, dir, "go")
	await(t, "the device", func() bool { _, err := os.Stat(filepath.Join(dir, "on")); return err == nil })
	return pod, p
}

// A load restores pages and no descriptors, so it shows that the adapter is closed ahead of the others.
func TestAdapterIsClosedBeforePagesGoBack(t *testing.T) {
	const adapter = devices.RDMADir + "uverbs0"
	progtest.WithDevices(t, []string{adapter}, func(t *testing.T) {
		pod, p := withDevice(t, adapter)
		ctx := testCtx(t)
		if r, err := pod.Preflight(ctx); err != nil || !strings.Contains(strings.Join(r.Obstacles, ""), "RDMA adapter") {
			t.Errorf("preflight: %+v, %v", r, err)
		}
		_, err := pod.Stop(ctx)
		if err = errors.Join(err, pod.Load(ctx, 1, noFile)); err != nil {
			t.Fatal(err)
		}
		maps, _ := procfs.Read(p.pid(), "maps")
		if open, err := devices.Open(p.pid(), devices.IsRDMA); err != nil || len(open) > 0 || strings.Contains(string(maps), adapter) {
			t.Errorf("open: %v, %v\n%s", open, err, maps)
		}
		if _, err := pod.Rollback(ctx, 1, 1); err != nil {
			t.Fatal(err)
		}
		compareMemory(t, pod, pod.committed)
	})
}

func TestPinnedMemory(t *testing.T) {
	pod, p := withDevice(t)
	if kB, _ := devices.Pinned(p.pid()); kB == 0 {
		t.Skip("no io_uring to pin memory with")
	}
	ctx := testCtx(t)
	_, frozen := pod.Freeze(ctx, 2)
	_, surveyed := pod.Survey(ctx, "")
	for _, err := range []error{frozen, surveyed} {
		if no := new(Refusal); !errors.As(err, &no) || !strings.Contains(strings.Join(no.Obstacles, ""), "4 kB (VmPin)") {
			t.Errorf("not refused by name: %v", err)
		}
	}
	if _, err := pod.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	if err := pod.Load(ctx, 1, noFile); !errors.Is(err, ErrLost) {
		t.Errorf("load: %v", err)
	}
	if r, err := pod.Rollback(ctx, 1, 1); !errors.Is(err, ErrLost) || len(r.LostRanks) != 1 || r.Bytes != 0 {
		t.Errorf("rollback: %+v, %v", r, err)
	}
}
