package pause

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
)

// copies lists the processes that forks of the program made and that still
// live: children of the tests, which are the reaper, with the program's name.
// It takes the status of those that ended.
func copies(t *testing.T, p *program) []int {
	t.Helper()
	kids, err := procfs.Children(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	own, err := unix.Getsid(0)
	if err != nil {
		t.Fatal(err)
	}
	var out []int
	for _, k := range kids {
		st, err := procfs.ReadStat(k)
		if err != nil || k == p.pid() || st.Session == own {
			continue // programs are in our session, copies of them are not
		}
		if got, _ := unix.Wait4(k, nil, unix.WNOHANG|unix.WALL, nil); got != k {
			out = append(out, k)
		}
	}
	return out
}

// TestForkedCopies compares copies that were made behind the program's back,
// while it ran on, with its memory when it was frozen.
func TestForkedCopies(t *testing.T) {
	p := start(t, build(t, "big"), "48", "8")
	pod, dir := newPodBacked(t, nil, BackingFork, p)
	rnd := rand.New(rand.NewPCG(3, 1))
	for e := job.Epoch(1); e <= 10; e++ {
		ctx := testCtx(t)
		frozen := captureFrozen(t, pod, e)
		if _, err := pod.Resume(ctx, e, []socket.Mark{}); err != nil {
			t.Fatal(err)
		}
		if rnd.IntN(4) == 0 { // given up while the copy is under way
			time.Sleep(time.Duration(rnd.IntN(4)) * time.Millisecond)
			if err := pod.Abandon(ctx, e); err != nil {
				t.Fatal(err)
			}
			if left := copies(t, p); len(left) > 0 {
				t.Fatalf("epoch %d: abandoned, and %v are left", e, left)
			}
			continue
		}
		if _, err := pod.Write(ctx, e, dir, image.Options{}, Extra{}); err != nil {
			t.Fatal(err)
		}
		err := pod.tentative.Procs[0].Pages.Each(ctx, 1, func(addr uint64, data []byte) error {
			for r, want := range frozen {
				if lo, hi := max(r.Start, addr), min(r.End, addr+uint64(len(data))); lo < hi && !bytes.Equal(data[lo-addr:hi-addr], want[lo-r.Start:hi-r.Start]) {
					return fmt.Errorf("epoch %d: the copy of %x-%x differs", e, lo, hi)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if left := copies(t, p); len(left) > 0 {
			t.Fatalf("epoch %d: written, and %v are left", e, left)
		}
		if err := pod.Commit(ctx, e); err != nil {
			t.Fatal(err)
		}
		rollbackCompared(t, pod, e)
	}
}

// captureFrozen takes a checkpoint up to the resume, and returns the memory that the
// forked copy is to be read from, as it is in the frozen program.
func captureFrozen(t *testing.T, pod *Pod, e job.Epoch) map[kernel.Range][]byte {
	t.Helper()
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
	if !strings.HasPrefix(r.Backing, "fork: ") && !strings.HasPrefix(r.Backing, "disk: no copy") {
		t.Fatalf("backing is %q", r.Backing)
	}
	c, out := pod.tentative.Procs[0], map[kernel.Range][]byte{}
	var kernels []kernel.Range // written by the kernel whenever a thread runs
	for _, th := range c.Image.Threads {
		if th.RseqAddr != 0 {
			page := th.RseqAddr &^ (pageSize - 1)
			kernels = append(kernels, kernel.Range{Start: page, End: page + pageSize})
		}
	}
	for _, x := range kernel.Subtract(c.Pages.Ranges(), kernel.Joined(kernels)) {
		out[x] = make([]byte, x.Len())
		if err := pod.tree.Known(c.PID).Frozen.ReadForce(x.Start, out[x]); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

// TestForkApart has memory that a fork does not inherit, or inherits empty.
func TestForkApart(t *testing.T) {
	p := start(t, build(t, "apart"))
	pod, dir := newPodBacked(t, nil, BackingFork, p)
	for e := job.Epoch(1); e <= 3; e++ {
		checkpoint(t, pod, dir, e)
		time.Sleep(5 * time.Millisecond)
		rollBack(t, pod, e, uint64(e))
	}
	// Advice that changes between two looks at VmFlags: the copy is refused,
	// and the next one is right.
	if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	if line, err := p.out.ReadString('\n'); err != nil || line != "changed\n" {
		t.Fatalf("program said %q, %v", line, err)
	}
	ctx := testCtx(t)
	if _, err := capture(ctx, pod, 4); err != nil {
		t.Fatal(err)
	}
	if _, err := pod.Write(ctx, 4, dir, image.Options{}, Extra{}); err == nil || !strings.Contains(err.Error(), "madvise(2) changed what a fork inherits") {
		t.Fatalf("write: %v", err)
	}
	if err := pod.Abandon(ctx, 4); err != nil {
		t.Fatal(err)
	}
	checkpoint(t, pod, dir, 5)
	rollBack(t, pod, 5, 5)
	if err := unix.Kill(p.pid(), unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.wait()
}

// TestForkRandom compares a program that is checkpointed by forks and rolled
// back at random moments, also while a copy is under way, with an undisturbed
// one.
func TestForkRandom(t *testing.T) {
	exe := build(t, "mix")
	const steps = "800"
	want := reference(t, exe, steps)
	for seed := range uint64(2) {
		out := filepath.Join(t.TempDir(), "out")
		p := start(t, exe, out, steps)
		rnd := rand.New(rand.NewPCG(seed, 11))
		pod, dir := newPodBacked(t, nil, BackingFork, p)
		checkpoint(t, pod, dir, 1)
		gen := uint64(0)
		for e := job.Epoch(2); e <= 9; e++ {
			pause := func() { time.Sleep(time.Duration(rnd.IntN(8000)) * time.Microsecond) }
			ctx := testCtx(t)
			pause()
			if _, err := capture(ctx, pod, e); err != nil {
				t.Fatal(err)
			}
			pause()
			if rnd.IntN(2) == 0 { // the epoch before, while this one is being copied
				gen++
				rollBack(t, pod, pod.State().Committed, gen)
				continue
			}
			if _, err := pod.Write(ctx, e, dir, image.Options{}, Extra{}); err != nil {
				t.Fatal(err)
			}
			if rnd.IntN(2) == 0 { // committed, but not told
				gen++
				rollBack(t, pod, e, gen)
				continue
			}
			if err := pod.Commit(ctx, e); err != nil {
				t.Fatal(err)
			}
		}
		if left := copies(t, p); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
		p.wait()
		got, err := os.ReadFile(out)
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != want {
			t.Fatalf("seed %d: output differs from an undisturbed run", seed)
		}
	}
}

// TestForkReaper wants a program that reaps orphans to be copied instead.
func TestForkReaper(t *testing.T) {
	p := start(t, build(t, "reaper"))
	pod, dir := newPodBacked(t, nil, BackingFork, p)
	for e := job.Epoch(1); e <= 3; e++ {
		r, err := capture(testCtx(t), pod, e)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(r.Backing, "copy: the program reaps orphans") {
			t.Fatalf("backing is %q", r.Backing)
		}
		if _, err := pod.Write(testCtx(t), e, dir, image.Options{}, Extra{}); err != nil {
			t.Fatal(err)
		}
		if err := pod.Commit(testCtx(t), e); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Kill(p.pid(), unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.wait()
}

// TestForkLimit wants a program that may have no more processes to be copied
// instead.
func TestForkLimit(t *testing.T) {
	if os.Getuid() == 0 {
		t.Skip("RLIMIT_NPROC does not hold for root; the test runs as an ordinary user too")
	}
	p := start(t, build(t, "big"), "8", "1")
	lim := unix.Rlimit{Cur: 1, Max: 1}
	if err := unix.Prlimit(p.pid(), unix.RLIMIT_NPROC, &lim, nil); err != nil {
		t.Fatal(err)
	}
	pod, dir := newPodBacked(t, nil, BackingFork, p)
	r, err := capture(testCtx(t), pod, 1)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(r.Backing, "copy: no fork: ") {
		t.Fatalf("backing is %q", r.Backing)
	}
	if _, err := pod.Write(testCtx(t), 1, dir, image.Options{}, Extra{}); err != nil {
		t.Fatal(err)
	}
}

// TestForkVanished wants an epoch refused whose copy was killed, by the kernel
// for want of memory, say; the next one succeeds.
func TestForkVanished(t *testing.T) {
	for _, b := range []Backing{BackingFork, BackingDisk} {
		t.Run(string(b), func(t *testing.T) { forkVanished(t, b) })
	}
}

func forkVanished(t *testing.T, backing Backing) {
	p := start(t, build(t, "big"), "48", "8")
	pod, dir := newPodBacked(t, nil, backing, p)
	captureFrozen(t, pod, 1)
	ctx := testCtx(t)
	made := copies(t, p)
	if len(made) != 1 {
		t.Fatalf("copies: %v", made)
	}
	if adj, err := os.ReadFile("/proc/" + strconv.Itoa(made[0]) + "/oom_score_adj"); string(adj) != "1000\n" {
		t.Errorf("the kernel would not choose the copy: %q, %v", adj, err)
	}
	if err := unix.Kill(made[0], unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if _, err := pod.Resume(ctx, 1, []socket.Mark{}); err != nil {
		t.Fatal(err)
	}
	if _, err := pod.Write(ctx, 1, dir, image.Options{}, Extra{}); err == nil {
		t.Fatal("an epoch without its memory was written")
	}
	if err := pod.Abandon(ctx, 1); err != nil {
		t.Fatal(err)
	}
	checkpoint(t, pod, dir, 2)
	rollbackCompared(t, pod, 2)
	if left := copies(t, p); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestParseBacking(t *testing.T) {
	for _, name := range []string{"", "auto", "copy", "fork", "disk"} {
		if b, err := ParseBacking(name); err != nil || name != "" && string(b) != name {
			t.Errorf("ParseBacking(%q): %q, %v", name, b, err)
		}
	}
	if _, err := ParseBacking("fast"); err == nil || !strings.Contains(err.Error(), strconv.Quote("fast")) {
		t.Errorf("ParseBacking: %v", err)
	}
}

// TestForkBelowSubreaper: the children of a subreaper, such as the tasks of srun, are forked without its notice.
func TestForkBelowSubreaper(t *testing.T) {
	p := start(t, build(t, "adopter"))
	pod, dir := newPodBacked(t, nil, BackingDisk, p)
	for e := job.Epoch(1); e <= 3; e++ {
		r, err := capture(testCtx(t), pod, e)
		if err != nil {
			t.Fatal(err)
		}
		if left := copies(t, p); r.Held || len(left) != 2 {
			t.Fatalf("backing is %q, with the forks %v", r.Backing, left)
		}
		keepEpoch(t, pod, dir, e)
		rollBack(t, pod, e, uint64(e))
	}
	if err := unix.Kill(p.pid(), unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.wait()
}
