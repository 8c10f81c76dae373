package pause

import (
	"fmt"
	"testing"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/progtest"
)

// TestDiskLimited has a program in a control group with a limit: where both versions
// of its memory fit, it is forked, otherwise it stands still.
func TestDiskLimited(t *testing.T) {
	group := progtest.NewMemoryGroup(t, 256<<20)
	p := start(t, "/bin/sh", "-c", `echo $$ > "$0/cgroup.procs" && exec "$1" 48 0`, group.Dir, build(t, "big"))
	pod, img := newPodBacked(t, nil, BackingDisk, p)
	diskCheckpoint(t, pod, img, 1, &diskCase{})
	group.Limit(72 << 20)
	diskCheckpoint(t, pod, img, 2, &diskCase{held: "budget"})
}

// TestFreezeCountsSharedMemory: the time for a capture goes by this figure, and shared memory is copied too.
func TestFreezeCountsSharedMemory(t *testing.T) {
	steps := []string{"anon"}
	for page := range 256 {
		steps = append(steps, fmt.Sprintf("poke %d x", page*4096))
	}
	p := start(t, build(t, "script"), append(steps, "wait")...)
	pod, _ := newPod(t, nil, p)
	r, err := pod.Freeze(testCtx(t), 1)
	if err != nil {
		t.Fatal(err)
	}
	st, err := procfs.ReadStatus(p.pid())
	if err != nil {
		t.Fatal(err)
	}
	if own := st.RSSAnon; r.Bytes <= own { // the kernel's counts are not exact
		t.Errorf("%d bytes, of which %d are anonymous", r.Bytes, own)
	}
	if err := pod.Abandon(testCtx(t), 1); err != nil {
		t.Fatal(err)
	}
}
