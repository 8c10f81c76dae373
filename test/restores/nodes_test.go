package restores

import (
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause"
)

// guestNodes is how many NUMA nodes the guest of the case numa has, each with the processor of its number.
const guestNodes = 4

func (p *puppet) bind(cpu int) {
	p.t.Helper()
	var one unix.CPUSet
	one.Set(cpu)
	must(p.t, unix.SchedSetaffinity(p.pid, &one))
}

// Each kind of memory has 2 MB on each node. They are there again, or follow the puppet to another processor.
func TestPagesReturnToTheirNodes(t *testing.T) {
	program := os.Getenv("LAM_TEST_NUMA_PUPPET")
	if program == "" {
		t.Skip("needs four NUMA nodes: ./run test guests numa")
	}
	const units = guestNodes * hugeUnits
	kinds := []int{anon, anon, sharedAnon, memfd, segment} // the first in huge pages
	p := start(t, program, pause.BackingCopy, true)
	for k, kind := range kinds {
		p.ok("map", 2*k*units, units, kind, readWrite, 0)
	}
	p.ok("advise", 2*units, units, unix.MADV_NOHUGEPAGE)
	for node := range guestNodes {
		p.bind(node)
		for k := range kinds {
			p.ok("write", 2*k*units+node*hugeUnits, hugeUnits, 7)
		}
	}
	check := func(after string, nodes ...int32) {
		for k, kind := range kinds {
			want := nodes
			if kind == memfd { // its file ends there
				want = nodes[:slot/hugeUnits]
			}
			var addrs []uint64
			for u := range len(want) * hugeUnits {
				addrs = append(addrs, uint64(0x300000000000+(2*k*units+u)<<18))
			}
			p.ok("write", 2*k*units, units, 7) // the kernel tells only of shared pages that the process has used
			got := kernel.PageNodes(p.pid, addrs)
			if t.Log(after, k, got); !slices.Equal(slices.Compact(got), want) {
				t.Errorf("%s: mapping %d is not on the nodes %v", after, k, want)
			}
		}
		if kb := p.kilobytes(0, "AnonHugePages"); kb != units<<8 {
			t.Errorf("%s: %d kB are in huge pages", after, kb)
		}
	}
	p.bind(1)
	p.checkpoint()
	for k, how := range []int{unix.MADV_DONTNEED, unix.MADV_DONTNEED, unix.MADV_REMOVE, unix.MADV_REMOVE, unix.MADV_REMOVE} {
		p.ok("advise", 2*k*units, units, how)
	}
	must(t, p.rollBack())
	check("rollback", 0, 1, 2, 3)

	p.keepStandby()
	p.checkpoint()
	p.restart()
	check("warm spare", 0, 1, 2, 3)

	p.keepStandby()
	p.sendAhead(func() {})
	p.checkpoint()
	p.edit = func(m *image.Manifest) { m.Processes[0].Threads[0].Affinity = []uint64{1 << 2} }
	p.restart()
	check("memory sent ahead, another processor", 0, 2, 1, 3)
}
