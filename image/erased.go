package image

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Releases up to 2683f688 queried the first thread of a process in one batch of injected calls: about 110, and two for
// each POSIX timer and descriptor. The checksums of their images do not show what a long batch has lost:
//   - From 4,033 calls on, the owners of the last descriptors.
//   - From 4,097 on, all that the earlier parts of the batch had stored: signal handlers, timers, user and group ids,
//     the alternate stack, scheduling attributes and more.

// intactQueries is a number of timers and descriptors up to which no release has lost anything.
const intactQueries = 1950

// checkErased refuses a process that an earlier release has stored with such a loss.
func checkErased(m *Manifest, p *Process) error {
	if len(p.PTimers)+len(p.FDs) <= intactQueries {
		return nil
	}
	refuse := func(what string) error {
		return fmt.Errorf("%w: an earlier release of lampause stored %s without %s, because it had %d descriptors and timers; "+
			"use an older checkpoint, or start the job afresh", ErrCorrupt, p.Comm, what, len(p.PTimers)+len(p.FDs))
	}
	if p.Threads[0].AltStack == (AltStack{}) { // the first answer; the kernel reports a size or SS_DISABLE
		return refuse("its signal handlers")
	}
	if p.Threads[0].Rights == nil { // its release recorded no owners either
		return nil
	}
	owned := map[int]bool{}
	for _, o := range p.Owners {
		owned[o.FD] = true
	}
	for _, fd := range p.FDs[max(0, intactQueries-len(p.PTimers)):] {
		if m.Description(fd.Desc).Flags&unix.O_ASYNC != 0 && !owned[fd.Num] {
			return refuse(fmt.Sprintf("the owner (F_SETOWN) of descriptor %d", fd.Num))
		}
	}
	return nil
}
