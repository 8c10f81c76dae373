package pause

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// hugeMB returns how much of the program's memory is in huge pages.
func (p *program) hugeMB(t *testing.T) int64 {
	text, err := procfs.Read(p.pid(), "smaps_rollup")
	formattest.Must(t, err)
	kb, _ := procfs.Counter(text, "AnonHugePages:")
	return kb >> 10
}

// touch has the program huge write to its constant memory.
func (p *program) touch(t *testing.T) { p.ask(t, unix.SIGUSR1) }

func (p *program) ask(t *testing.T, sig unix.Signal) {
	formattest.Must(t, unix.Kill(p.pid(), sig))
	_, err := p.out.ReadString('\n')
	formattest.Must(t, err)
}

func startHuge(t *testing.T) *program {
	t.Helper()
	p := start(t, build(t, "huge"), "32", "8")
	if p.hugeMB(t) < 32 || !kernel.Collapse.Available() || !kernel.PagemapScan.Available() {
		t.Skip("this machine gives no huge pages, or cannot collapse them")
	}
	return p
}

// TestHugePagesStay: neither forks nor write tracking cost a program its huge pages, and constant ones are not
// written again.
func TestHugePagesStay(t *testing.T) {
	for _, backing := range []Backing{BackingCopy, BackingFork, BackingDisk} {
		t.Run(string(backing), func(t *testing.T) {
			p := startHuge(t)
			pod, dir := newPodBacked(t, nil, backing, p)
			wantHuge := func(when string, e job.Epoch) {
				p.ask(t, unix.SIGUSR2)
				pod.pool.AwaitHugePages()
				if mb := p.hugeMB(t); mb < 32 {
					t.Errorf("%s %d: %d MB of 32 are in huge pages", when, e, mb)
				}
			}
			for e := job.Epoch(1); e <= 5; e++ {
				w := writeCheckpoint(t, pod, dir, e)
				compareImage(t, pod.tentative, dir, e)
				formattest.Must(t, pod.Commit(testCtx(t), e))
				if e > 1 && w.NewBytes > 10<<20 {
					t.Errorf("epoch %d wrote %d bytes, although 8 MB changed", e, w.NewBytes)
				}
				wantHuge("epoch", e)
			}
			p.touch(t) // splits the protected ones
			rollbackCompared(t, pod, 5)
			wantHuge("rollback to", 5)
			for e := job.Epoch(6); e <= 8; e++ {
				p.touch(t)
				writeCheckpoint(t, pod, dir, e)
				formattest.Must(t, pod.Commit(testCtx(t), e))
				p.touch(t)
				wantHuge("epoch", e)
				rollbackCompared(t, pod, e)
			}
			if left := copies(t, p); len(left) > 0 {
				t.Errorf("processes %v are left", left)
			}
		})
	}
}

// TestCollapseEndsWithProgram: the process that restores huge pages does not keep the memory of a program that has ended.
func TestCollapseEndsWithProgram(t *testing.T) {
	p := startHuge(t)
	pod, _ := newPodBacked(t, nil, BackingDisk, p)
	_, err := capture(testCtx(t), pod, 1)
	formattest.Must(t, err)
	if left := copies(t, p); len(left) != 2 {
		t.Fatalf("want a fork and an adviser, have %v", left)
	}
	formattest.Must(t, unix.Kill(p.pid(), unix.SIGKILL))
	pod.pool.AwaitHugePages()
	if left := copies(t, p); len(left) != 1 {
		t.Errorf("want the fork alone, have %v", left)
	}
}

// TestHugePagesWithoutScan: Linux 6.1 to 6.6 can collapse pages, but does not say which were huge.
func TestHugePagesWithoutScan(t *testing.T) {
	p := startHuge(t)
	pod, dir := newPodBacked(t, kernel61(), BackingDisk, p)
	_, err := capture(testCtx(t), pod, 1)
	formattest.Must(t, err)
	p.touch(t)
	if mb := p.hugeMB(t); mb > 8 {
		t.Fatalf("%d MB are in huge pages that were written after a fork", mb)
	}
	keepEpoch(t, pod, dir, 1)
	if pod.pool.AwaitHugePages(); p.hugeMB(t) < 32 {
		t.Errorf("%d MB of 32 are in huge pages", p.hugeMB(t))
	}
}
