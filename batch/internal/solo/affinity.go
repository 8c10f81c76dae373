package solo

import (
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// allottedTo returns the processors that the program pid was given, whatever it has bound itself to:
// those of its parent. It returns nil if they are unknown.
func allottedTo(pid int) cpus.Set {
	st, err := procfs.ReadStatus(pid)
	if err != nil {
		return nil
	}
	set, _ := cpus.Of(st.PPid) //nolint:errcheck // the parent has ended
	return set
}

// moveThreads translates the affinities in m to the processors that the program has now.
func moveThreads(m *image.Manifest, to cpus.Set) {
	var threads []*image.Thread
	var masks [][]uint64
	for i := range m.Processes {
		for k := range m.Processes[i].Threads {
			t := &m.Processes[i].Threads[k]
			threads, masks = append(threads, t), append(masks, t.Affinity)
		}
	}
	from := cpus.Set(m.CPUs)
	if from == nil { // an older image: its threads stay where they were, if they can
		from = cpus.Union(masks)
		if !slices.ContainsFunc(from, func(cpu int) bool { return !slices.Contains(to, cpu) }) {
			return
		}
	}
	if len(to) == 0 || slices.Equal(from, to) {
		return
	}
	for _, t := range threads {
		t.Affinity = cpus.Moved(t.Affinity, from, to)
	}
	m.CPUs = to
}
