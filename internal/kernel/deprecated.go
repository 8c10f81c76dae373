package kernel

import "golang.org/x/sys/unix"

// SetAffinity sets the CPU mask of thread tid, in the form of Affinity. An empty mask changes
// nothing. Outside programs reach it through migrate.Config.Sys.
//
// Deprecated: Use unix.SchedSetaffinity.
func (s *Sys) SetAffinity(tid int, mask []uint64) error {
	if len(mask) == 0 {
		return nil
	}
	var set unix.CPUSet
	for cpu := range 64 * len(mask) {
		if mask[cpu/64]>>(cpu%64)&1 != 0 {
			set.Set(cpu)
		}
	}
	return s.do("sched_setaffinity", tid, func() error { return unix.SchedSetaffinity(tid, &set) })
}
