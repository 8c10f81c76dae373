package pause

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/tier"
)

// TestTrackedCopies compares every copy byte for byte with the memory of the
// frozen program, and wants a copy to be proportional to what changed.
func TestTrackedCopies(t *testing.T) {
	big := []string{"24", "1"} // the race detector looks at each byte, each time
	if os.Getenv("LAM_TEST_LONG") != "" {
		big = []string{"96", "4"}
	}
	for _, c := range []struct {
		name string
		args []string
		part int64 // a copy is at most Bytes/part, from the second on
		sys  *kernel.Sys
	}{
		{"big", big, 4, nil},
		{"mix", []string{"", "100000000"}, 1, nil},
		{"mix", []string{"", "100000000"}, 1, kernel61()},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.args[0] == "" {
				c.args[0] = filepath.Join(t.TempDir(), "out")
			}
			p := start(t, build(t, c.name), c.args...)
			pod, dir := newPodBacked(t, c.sys, BackingCopy, p) // TestForkedCopies does it for forks
			rnd := rand.New(rand.NewPCG(1, 1))
			for e := job.Epoch(1); e <= tier.Pick[job.Epoch](12, 6); e++ {
				ctx := testCtx(t)
				var r *Report
				for _, s := range []func() (*Report, error){
					func() (*Report, error) { return pod.Freeze(ctx, e) },
					func() (*Report, error) { return pod.CaptureSend(ctx, e) },
					func() (*Report, error) { return pod.CaptureRecv(ctx, e) },
				} {
					var err error
					if r, err = s(); err != nil {
						t.Fatal(err)
					}
				}
				compareCopy(t, pod)
				if e > 1 && r.Copied > r.Bytes/c.part {
					t.Errorf("epoch %d: copied %d of %d bytes", e, r.Copied, r.Bytes)
				}
				if _, err := pod.Resume(ctx, e, []socket.Mark{}); err != nil {
					t.Fatal(err)
				}
				if rnd.IntN(3) == 0 {
					if err := pod.Abandon(ctx, e); err != nil {
						t.Fatal(err)
					}
					continue
				}
				if _, err := pod.Write(ctx, e, dir, image.Options{}, Extra{}); err != nil {
					t.Fatal(err)
				}
				if err := pod.Commit(ctx, e); err != nil {
					t.Fatal(err)
				}
				for range rnd.IntN(3) {
					time.Sleep(time.Duration(rnd.IntN(10)) * time.Millisecond)
					back := rollbackCompared(t, pod, e)
					if c.part > 1 && back.Bytes > r.Bytes/c.part {
						t.Errorf("epoch %d: put back %d of %d bytes", e, back.Bytes, r.Bytes)
					}
				}
			}
		})
	}
}

// kernel61 makes the calls fail that Linux 6.1 does not know, as it answers them.
func kernel61() *kernel.Sys {
	return kernel.New(func(op string, _ int) unix.Errno {
		return map[string]unix.Errno{"pagemap scan": unix.ENOTTY, "uffd api": unix.EINVAL}[op]
	})
}

// compareCopy compares the copy of the tentative epoch with the frozen processes.
func compareCopy(t *testing.T, pod *Pod) {
	t.Helper()
	compareMemory(t, pod, pod.tentative)
}

func compareMemory(t *testing.T, pod *Pod, snap *keptEpoch) {
	t.Helper()
	for _, c := range snap.Procs {
		f := pod.tree.Known(c.PID).Frozen
		err := c.Pages.Each(testCtx(t), 1, func(addr uint64, data []byte) error {
			r, want := kernel.Range{Start: addr, End: addr + uint64(len(data))}, bytes.Clone(data)
			have := make([]byte, len(data))
			if err := f.ReadForce(addr, have); err != nil {
				return err
			}
			clearRseq(c, r, have, want)
			expectNewIDs(c, f, r, want)
			for at := 0; at < len(have); at += pageSize {
				if !bytes.Equal(have[at:at+pageSize], want[at:at+pageSize]) {
					k := at
					for have[k] == want[k] {
						k++
					}
					t.Errorf("epoch %d: byte %x differs", snap.epoch, addr+uint64(k))
					for _, th := range c.Image.Threads {
						t.Logf("thread %d: rseq %x+%d, tid at %x", th.TID, th.RseqAddr, th.RseqLen, th.ClearTID)
					}
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// expectNewIDs updates want, the checkpoint's copy of range r, for threads that a rollback has created
// with another id, as it must without privilege: the C library's copy of the id has to be the new one.
func expectNewIDs(c *snapshot.Process, f *ptrace.Frozen, r kernel.Range, want []byte) {
	for _, was := range c.Image.Threads {
		if !r.Contains(was.ClearTID) || f.Thread(was.TID) != nil {
			continue
		}
		word := want[was.ClearTID-r.Start:]
		for _, th := range f.Threads {
			if kernel.Words(&th.Regs) == was.Regs && int(binary.LittleEndian.Uint32(word)) == was.TID {
				binary.LittleEndian.PutUint32(word, uint32(th.TID))
			}
		}
	}
}

// TestThreadWithNewID rolls back past the end of a thread whose id an ordinary user cannot choose. The
// word that the kernel clears gets the new id if it held the old one, and is left alone otherwise.
func TestThreadWithNewID(t *testing.T) {
	for _, word := range []string{"id", "lock"} {
		t.Run(word, func(t *testing.T) {
			p := start(t, build(t, "leaves"), word)
			pod, dir := newPodBacked(t, nil, BackingCopy, p)
			checkpoint(t, pod, dir, 1)
			if err := os.WriteFile(p.gate, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			await(t, "the thread ends", func() bool {
				tids, err := procfs.Tasks(p.pid())
				return err == nil && len(tids) == 1
			})
			rollbackCompared(t, pod, 1)
		})
	}
}

// clearRseq clears, in copies of range r, what the kernel writes whenever a thread
// runs, be it for an injected call: the number of the core. It also resets the
// area of a thread, in its control block, that had not registered it yet.
func clearRseq(c *snapshot.Process, r kernel.Range, copies ...[]byte) {
	for _, th := range c.Image.Threads {
		area := kernel.Range{Start: th.RseqAddr, End: th.RseqAddr + uint64(th.RseqLen)}
		if th.RseqAddr == 0 {
			regs := kernel.FromWords(&th.Regs)
			area = kernel.Range{Start: regs.Fs_base, End: regs.Fs_base + 0x1000}
		}
		for _, x := range kernel.Intersect([]kernel.Range{area}, []kernel.Range{r}) {
			for _, b := range copies {
				clear(b[x.Start-r.Start : x.End-r.Start])
			}
		}
	}
}

// rollbackCompared is rollback with a look at memory before the release.
func rollbackCompared(t *testing.T, pod *Pod, e job.Epoch) *Report {
	t.Helper()
	ctx := testCtx(t)
	if _, err := pod.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	r, err := pod.Rollback(ctx, e, 1)
	if err != nil {
		t.Fatal(err)
	}
	compareMemory(t, pod, pod.committed)
	if _, err := pod.Release(ctx); err != nil {
		t.Fatal(err)
	}
	return r
}
