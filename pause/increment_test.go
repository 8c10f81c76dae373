package pause

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/tier"
)

// TestIncrements writes image after image of a running program, also after
// abandoned checkpoints and rollbacks. Each must hold exactly what the copy in RAM
// holds, and what is written must be proportional to what changed.
func TestIncrements(t *testing.T) {
	megabytes := tier.Pick("32", "16")
	for _, c := range []struct {
		name    string
		args    []string
		backing Backing
		part    int64 // an image adds at most 1/part of its bytes, from the second on
	}{
		{"big", []string{megabytes, "1"}, BackingCopy, 4},
		{"big", []string{megabytes, "1"}, BackingFork, 4},
		{"big", []string{megabytes, "1", "shared"}, BackingCopy, 4},
		{"mix", []string{filepath.Join(t.TempDir(), "out"), "100000000"}, BackingAuto, 1},
	} {
		t.Run(strings.Join(append(c.args[2:], c.name, string(c.backing)), " "), func(t *testing.T) {
			pod, dir := newPodBacked(t, nil, c.backing, start(t, build(t, c.name), c.args...))
			for e := job.Epoch(1); e <= 7; e++ {
				w := writeCheckpoint(t, pod, dir, e)
				if e%4 == 3 {
					if err := pod.Abandon(testCtx(t), e); err != nil {
						t.Fatal(err)
					}
					if err := dir.Remove(e); err != nil {
						t.Fatal(err)
					}
					continue
				}
				compareImage(t, pod.tentative, dir, e)
				if all := sizeOf(w); e > 1 && w.NewBytes > all/c.part {
					t.Errorf("epoch %d: wrote %d of %d bytes", e, w.NewBytes, all)
				}
				if err := pod.Commit(testCtx(t), e); err != nil {
					t.Fatal(err)
				}
				if err := dir.Remove(e - 1); err != nil { // what e shares with it stays
					t.Fatal(err)
				}
				if e%3 == 0 {
					rollbackCompared(t, pod, e)
				}
				compareImage(t, pod.committed, dir, e)
			}
		})
	}
}

// writeCheckpoint takes a checkpoint up to its written image.
func writeCheckpoint(t *testing.T, pod *Pod, dir *image.JobDir, e job.Epoch) *job.Written {
	t.Helper()
	ctx := testCtx(t)
	for _, s := range []func() (*Report, error){
		func() (*Report, error) { return pod.Freeze(ctx, e) },
		func() (*Report, error) { return pod.CaptureSend(ctx, e) },
		func() (*Report, error) { return pod.CaptureRecv(ctx, e) },
		func() (*Report, error) { return pod.Resume(ctx, e, []socket.Mark{}) },
	} {
		if _, err := s(); err != nil {
			t.Fatal(err)
		}
	}
	w, err := pod.Write(ctx, e, dir, image.Options{}, Extra{})
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Millisecond) // the program writes something
	return w
}

func sizeOf(w *job.Written) (n int64) {
	for _, f := range w.Files {
		n += f.Size
	}
	return n
}

// compareImage compares the memory in an image with the copy it was made of.
func compareImage(t *testing.T, snap *keptEpoch, dir *image.JobDir, e job.Epoch) {
	t.Helper()
	r, err := dir.Open(e, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	if err := r.Verify(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	for _, c := range snap.Procs {
		pr, err := r.Process(c.Image.PID)
		if err != nil {
			t.Fatal(err)
		}
		comparePages(t, c.Pages, pr, e)
	}
	for i, o := range snap.Objects {
		pr, err := r.Object(i + 1)
		if err != nil {
			t.Fatal(err)
		}
		comparePages(t, o.Pages, pr, e)
	}
}

func comparePages(t *testing.T, want *memory.Copy, pr *image.PageReader, e job.Epoch) {
	t.Helper()
	err := want.Each(t.Context(), 2, func(addr uint64, data []byte) error {
		got := make([]byte, len(data))
		if err := pr.ReadAt(addr, got); err != nil {
			return err
		}
		if !bytes.Equal(got, data) {
			t.Errorf("epoch %d: memory at %x differs", e, addr)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	data, zero := pr.Pages()
	if n := int64(data+zero) * image.PageSize; n != want.Bytes() { //nolint:gosec // counts of pages
		t.Errorf("epoch %d: %d bytes in the image, %d in the copy", e, n, want.Bytes())
	}
}

// TestIdleProgramWritesLittle: no page counts as written but those that the kernel and the freeze touch. In particular,
// the data that the loader has relocated and made read-only does not.
func TestIdleProgramWritesLittle(t *testing.T) {
	pod, dir := newPodBacked(t, nil, BackingCopy, start(t, build(t, "passes"), "1", "1"))
	checkpoint(t, pod, dir, 1)
	writeCheckpoint(t, pod, dir, 2)
	c := pod.tentative.Procs[0]
	changed := kernel.Subtract(c.Pages.Ranges(), c.Pages.Unwritten(pod.committed.Procs[0].Pages))
	kept := 0
	for _, m := range c.Image.Maps {
		if r := []kernel.Range{{Start: m.Start, End: m.End}}; m.Kind == image.MapPrivate && m.Prot == unix.PROT_READ {
			kept += len(kernel.Intersect(c.Pages.Ranges(), r))
			if again := kernel.Intersect(changed, r); len(again) > 0 {
				t.Errorf("%x of %s counts as written", again, m.File.Path)
			}
		}
	}
	if kept == 0 {
		t.Error("the program has no relocated data")
	}
}
