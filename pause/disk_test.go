package pause

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
)

// diskCase is a program whose memory is never copied, and why it is held.
type diskCase struct {
	name, program string
	args          []string
	ask           bool   // FreezeHeld
	budget        int64  // 0: there is room for a fork
	held          string // a part of the reason; "" for a fork
	part          int64  // an image adds at most 1/part of its bytes, from the second on
}

// TestDisk compares images with the memory that they were written from: of forks,
// and of processes that stand still until they are written; also after checkpoints that
// were given up. Nothing is kept in RAM afterwards.
func TestDisk(t *testing.T) {
	out := func(steps string) []string { return []string{t.TempDir() + "/out", steps} }
	large := fmt.Sprintf("/dev/shm/pause-large-%d", os.Getpid())
	if err := os.WriteFile(large, bytes.Repeat([]byte("x"), 4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.Remove(large) }()
	for _, c := range []diskCase{
		{name: "fork", program: "big", args: []string{"8", "0"}, part: 4},
		{name: "asked for", program: "big", args: []string{"8", "0"}, ask: true, held: "asked for", part: 4},
		{name: "reaper", program: "reaper", held: "reaps orphans"},
		{name: "not inherited", program: "apart"},
		{name: "not inherited, and no room for it", program: "apart", budget: 1, held: "budget"},
		{name: "threads", program: "mix", args: out("100000000")},
		{name: "shared", program: "shm", args: out("100000000")},
		{name: "shared, held", program: "shm", args: out("100000000"), ask: true, held: "asked for"},
		{name: "shared, no room", program: "script", args: []string{"open 5 " + large, "wait"}, budget: 3 << 20, held: "shared memory cannot be copied"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := start(t, build(t, c.program), c.args...)
			pod, dir := newPodBacked(t, nil, BackingDisk, p)
			pod.cfg.Budget = c.budget
			newPool(pod, nil, nil)
			for e := job.Epoch(1); e <= 4; e++ {
				diskCheckpoint(t, pod, dir, e, &c)
				if left := copies(t, p); len(left) > 0 || pod.Copies() != 0 {
					t.Fatalf("epoch %d: %v are left, and %d bytes", e, left, pod.Copies())
				}
				runsFree(t, p.pid(), fmt.Sprintf("after epoch %d", e))
			}
			if _, err := pod.Stop(testCtx(t)); err != nil {
				t.Fatal(err)
			}
			if _, err := pod.Rollback(testCtx(t), pod.State().Committed, 1); err != nil {
				t.Errorf("rollback to the image: %v", err)
			}
			compareMemory(t, pod, pod.committed)
			if err := pod.Close(); err != nil {
				t.Fatal(err)
			}
			runsFree(t, p.pid(), "after the rollback")
		})
	}
}

// diskCheckpoint takes epoch e, or every fourth time gives it up when it is written.
func diskCheckpoint(t *testing.T, pod *Pod, dir *image.JobDir, e job.Epoch, c *diskCase) {
	t.Helper()
	ctx := testCtx(t)
	freeze := pod.Freeze
	if c.ask {
		freeze = pod.FreezeHeld
	}
	var r *Report
	for _, s := range []func() (*Report, error){
		func() (*Report, error) { return freeze(ctx, e) },
		func() (*Report, error) { return pod.CaptureSend(ctx, e) },
		func() (*Report, error) { return pod.CaptureRecv(ctx, e) },
	} {
		var err error
		if r, err = s(); err != nil {
			t.Fatal(err)
		}
	}
	if r.Held != (c.held != "") || !strings.Contains(r.Backing, c.held) || r.Bytes == 0 {
		t.Fatalf("epoch %d: held %v, %q, %d bytes", e, r.Held, r.Backing, r.Bytes)
	}
	want := frozenMemory(t, pod)
	_, err := pod.Resume(ctx, e, []socket.Mark{})
	if r.Held != errors.Is(err, ErrOrder) || !r.Held && err != nil {
		t.Fatalf("epoch %d: resume before the write: %v", e, err)
	}
	w, err := pod.Write(ctx, e, dir, image.Options{Direct: true}, Extra{})
	if err != nil {
		t.Fatal(err)
	}
	compareWritten(t, pod.tentative, dir, e, want)
	if all := sizeOf(w); c.part > 0 && e > 1 && w.NewBytes > all/c.part {
		t.Errorf("epoch %d: wrote %d of %d bytes", e, w.NewBytes, all)
	}
	if e%4 == 3 {
		if err := errors.Join(pod.Abandon(ctx, e), dir.Remove(e)); err != nil {
			t.Fatal(err)
		}
		return
	}
	early := e%2 == 0
	if early {
		err = pod.Commit(ctx, e)
	}
	if _, rerr := pod.Resume(ctx, e, []socket.Mark{}); err != nil || rerr != nil {
		t.Fatal(err, rerr)
	}
	if !early {
		err = pod.Commit(ctx, e)
	}
	if err = errors.Join(err, dir.Remove(e-1)); err != nil { // what e shares with it stays
		t.Fatal(err)
	}
	time.Sleep(2 * time.Millisecond) // the program writes something
}

// frozenMemory reads what the tentative epoch is to keep of each process and object.
func frozenMemory(t *testing.T, pod *Pod) []map[kernel.Range][]byte {
	t.Helper()
	var out []map[kernel.Range][]byte
	for _, c := range pod.tentative.Procs {
		mem := map[kernel.Range][]byte{}
		for _, r := range c.Pages.Ranges() {
			mem[r] = make([]byte, r.Len())
			if err := pod.tree.Known(c.PID).Frozen.ReadForce(r.Start, mem[r]); err != nil {
				t.Fatal(err)
			}
		}
		out = append(out, mem)
	}
	for _, o := range pod.tentative.Objects {
		mem := map[kernel.Range][]byte{}
		err := o.Pages.Each(testCtx(t), 1, func(addr uint64, data []byte) error {
			mem[kernel.Range{Start: addr, End: addr + uint64(len(data))}] = bytes.Clone(data)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, mem)
	}
	return out
}

// compareWritten compares an image with what frozenMemory returned.
func compareWritten(t *testing.T, snap *keptEpoch, dir *image.JobDir, e job.Epoch, want []map[kernel.Range][]byte) {
	t.Helper()
	r, err := dir.Open(e, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	if err := r.Verify(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	for i, mem := range want {
		var pr *image.PageReader
		if i < len(snap.Procs) {
			pr, err = r.Process(snap.Procs[i].Image.PID)
		} else {
			pr, err = r.Object(i - len(snap.Procs) + 1)
		}
		if err != nil {
			t.Fatal(err)
		}
		size := uint64(0)
		for at, data := range mem {
			size += at.Len()
			got := make([]byte, len(data))
			if err := pr.ReadAt(at.Start, got); err != nil {
				t.Fatal(err)
			}
			if i < len(snap.Procs) {
				clearRseq(snap.Procs[i], at, got, data)
			}
			if !bytes.Equal(got, data) {
				t.Errorf("epoch %d: %d of memory %x-%x differs", e, i, at.Start, at.End)
			}
		}
		if data, zero := pr.Pages(); (data+zero)*image.PageSize != size {
			t.Errorf("epoch %d: %d pages in the image, %d bytes in memory", e, data+zero, size)
		}
	}
}

// TestDiskKilled ends a program with its image: nothing wakes it, and the pod
// closes without it.
func TestDiskKilled(t *testing.T) {
	p := start(t, build(t, "shm"), t.TempDir()+"/out", "100000000")
	pod, dir := newPodBacked(t, nil, BackingDisk, p)
	c := diskCase{ask: true, held: "asked for"}
	diskCheckpoint(t, pod, dir, 1, &c)
	ctx := testCtx(t)
	for _, s := range []func(job.Epoch) error{
		func(e job.Epoch) error { _, err := pod.FreezeHeld(ctx, e); return err },
		func(e job.Epoch) error { _, err := pod.CaptureSend(ctx, e); return err },
		func(e job.Epoch) error { _, err := pod.CaptureRecv(ctx, e); return err },
		func(e job.Epoch) error { _, err := pod.Write(ctx, e, dir, image.Options{}, Extra{}); return err },
		func(e job.Epoch) error { return pod.Commit(ctx, e) },
	} {
		if err := s(2); err != nil {
			t.Fatal(err)
		}
	}
	pids := []int{p.pid()}
	for _, c := range pod.committed.Procs[1:] {
		pids = append(pids, c.PID)
	}
	for _, sig := range []unix.Signal{unix.SIGCONT, unix.SIGKILL} {
		for _, pid := range pids {
			if err := unix.Kill(pid, sig); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := pod.Close(); err != nil {
		t.Fatal(err)
	}
	for _, pid := range pids {
		if !ptrace.Ended(pid) {
			t.Errorf("process %d lives", pid)
		}
	}
}

// TestDiskGivenUp abandons an epoch that is being written from the program itself:
// it runs on at once, and the image either has all memory or does not exist.
func TestDiskGivenUp(t *testing.T) {
	p := start(t, build(t, "big"), "64", "64")
	pod, dir := newPodBacked(t, nil, BackingDisk, p)
	ctx := testCtx(t)
	for e := job.Epoch(1); e <= 4; e++ {
		if _, err := pod.FreezeHeld(ctx, e); err != nil {
			t.Fatal(err)
		}
		if _, err := pod.CaptureSend(ctx, e); err != nil {
			t.Fatal(err)
		}
		if _, err := pod.CaptureRecv(ctx, e); err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() {
			_, err := pod.Write(ctx, e, dir, image.Options{}, Extra{})
			done <- err
		}()
		time.Sleep(time.Duration(e) * 5 * time.Millisecond)
		if err := pod.Abandon(ctx, e); err != nil {
			t.Fatal(err)
		}
		runsFree(t, p.pid(), "abandoned")
		err := <-done
		if r, oerr := dir.Open(e, 0); strings.Contains(fmt.Sprint(err), "what was to be written is not there any more") == (oerr == nil) {
			t.Errorf("epoch %d: write: %v, open: %v", e, err, oerr)
		} else if oerr == nil {
			_ = r.Close()
		}
	}
}

// TestWriteWithoutMarks: an image is not written before it is known what the other
// ends of connections had received.
func TestWriteWithoutMarks(t *testing.T) {
	pod := New(Config{})
	pod.state = State{Phase: Captured, Tentative: 1, Last: 1}
	pod.tentative = &keptEpoch{Snapshot: &snapshot.Snapshot{}, epoch: 1}
	pod.tentative.whole = true
	pod.tentative.Record = socket.FromDescriptions([]image.Description{{Kind: image.FDTCP, TCP: &image.TCPEnd{Remote: "10.0.0.1:1"}}})
	if _, err := pod.Write(t.Context(), 1, nil, image.Options{}, Extra{}); !errors.Is(err, ErrOrder) {
		t.Errorf("write: %v", err)
	}
}
