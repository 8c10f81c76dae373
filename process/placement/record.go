package placement

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
)

// Record sets im.Placement, for a process whose threads and mappings im has. present returns its own pages,
// ascending.
//
// Expected errors: those of ptrace.Batch.RunAll.
func Record(ctx context.Context, f *ptrace.Frozen, im *image.Process, present func() []kernel.Range) (err error) {
	m, exact := here(), kernel.PagemapScan.Available() // that leaves the kernel's page of zeroes out
	if exact && !m.hasSeveral() {
		im.Placement = &image.Placement{}
		return nil
	}
	v := view{pid: f.PID, present: present()}
	p := &image.Placement{SharedZeros: !exact && exceedsOwn(f.PID, kernel.Total(v.present))}
	if m.hasSeveral() {
		p.Pages, p.Threads = v.sample().String(), m.threadNodes(f, im)
		p.Policies, err = policies(ctx, f, im.Maps)
	}
	im.Placement = p
	return err
}

// exceedsOwn reports whether a process has clearly less private memory than size.
func exceedsOwn(pid int, size int64) bool {
	own := int64(hugeSize) // the kernel's counters lag
	for _, name := range []string{"RssAnon", "VmSwap"} {
		kb, _ := strconv.ParseInt(strings.TrimSuffix(statusField(pid, name), " kB"), 10, 64) //nolint:errcheck // none then
		own += kb << 10
	}
	return size > own+own/32
}

// statusField returns a value of /proc/PID/status; "" if there is none.
func statusField(pid int, name string) string {
	text, _ := procfs.Read(pid, "status") //nolint:errcheck // empty then
	_, rest, _ := strings.Cut(string(text), "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

func (h machine) threadNodes(f *ptrace.Frozen, im *image.Process) []image.ThreadNodes {
	list := make([]image.ThreadNodes, len(im.Threads))
	for i := range list {
		t := &list[i]
		if t.Allowed = h.nodesOf(members(im.Threads[i].Affinity)); len(t.Allowed) > 0 {
			t.Last = t.Allowed[0]
		}
		if len(t.Allowed) < 2 || i >= len(f.Threads) {
			continue
		}
		if st, err := procfs.ReadThreadStat(f.Threads[i].TID); err == nil {
			t.Last = append(h.nodesOf(cpus.Set{st.CPU}), t.Last)[0]
		}
	}
	return list
}

const (
	// minPolicyBytes is the size from which the policy of a mapping is worth a call.
	minPolicyBytes = 128 << 10
	// batchPolicies is how many fit into a batch.
	batchPolicies = 2048
)

// policies returns what mbind(2) has set for private mappings. That of shared memory belongs to the object, and
// may change within a mapping.
func policies(ctx context.Context, f *ptrace.Frozen, maps []image.Mapping) (list []image.MemoryPolicy, _ error) {
	const size = 8 + kernel.MaxNodes/8 // of mode and mask
	var asked []image.Range
	for i := range maps {
		if m := &maps[i]; !m.Shared && m.Prot&unix.PROT_WRITE != 0 && m.End-m.Start >= minPolicyBytes {
			asked = append(asked, image.Range{Start: m.Start, End: m.End})
		}
	}
	for some := range slices.Chunk(asked, batchPolicies) {
		b := f.Batch(f.Leader())
		answers := b.Alloc(size * len(some))
		for i, r := range some {
			at := answers + uint64(size*i)
			b.Call(unix.SYS_GET_MEMPOLICY, at, at+8, kernel.MaxNodes, r.Start, unix.MPOL_F_ADDR)
		}
		if err := b.RunAll(ctx); err != nil {
			return nil, err
		}
		raw, err := b.Read(answers, size*len(some))
		if err != nil {
			return nil, err
		}
		for i, r := range some {
			var policy []uint64
			for word := range slices.Chunk(raw[size*i:][:size], 8) {
				policy = append(policy, binary.NativeEndian.Uint64(word))
			}
			for len(policy) > 0 && policy[len(policy)-1] == 0 {
				policy = policy[:len(policy)-1]
			}
			if len(policy) > 0 {
				list = append(list, image.MemoryPolicy{Range: r, Policy: policy})
			}
		}
	}
	return list, nil
}

// RecordObjects returns the placement of the memory that processes share, by the numbers of the objects.
// present returns the pages of one.
func RecordObjects(procs []Process, present func(id int) []kernel.Range) map[int]*image.Placement {
	if !here().hasSeveral() {
		return nil
	}
	all := map[int]*image.Placement{}
	for id, views := range objectViews(procs, present) {
		var runs Runs
		for _, v := range views {
			for _, r := range v.sample() {
				runs = runs.with(r.start, r.cycle)
			}
		}
		if len(runs) > 0 {
			all[id] = &image.Placement{Pages: runs.String()}
		}
	}
	return all
}
