package mpi

import (
	"fmt"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
)

// MeshPatience is how long MPI_Init may take after the ranks have learned their addresses. After
// that, an MPI library that connects later than MPICH does is checkpointed anyway. Without an exchange
// of addresses it counts from the last PMI request.
const MeshPatience = 5 * time.Second

// Started returns an error if the ranks cannot be checkpointed because MPI_Init is not over. An
// epoch from before MPI_Init may exist. No message marks the end of MPI_Init. But once a rank knows
// the addresses it connects to every rank of the other pods, so it has at least that many TCP ends;
// ranks of its own pod may be reached through shared memory. Open files in /proc are another sign:
// while UCX connects, it looks there for its network and for the memory of the pod's other ranks.
// ends counts the TCP ends of each rank. Precondition: the ranks are frozen.
//
// Expected errors: one that names a rank still in MPI_Init; a later try may succeed.
func (l *Library) Started(ends map[job.Rank]int) error {
	l.mu.Lock()
	since := l.meshFrom
	l.mu.Unlock()
	met := l.Met()
	if met && time.Since(since) > MeshPatience || !met && l.Idle(MeshPatience) {
		return nil
	}
	elsewhere := l.cfg.Pod.Spec.Ranks - len(l.cfg.Pod.Placement.Ranks)
	if l.cfg.Pod.Spec.Fabric != "" { // the provider connects on demand, and has closed its connections
		elsewhere = 0
	}
	pids := l.cfg.Running()
	leaving := l.Leaving()
	for r, phase := range l.Phases() {
		if phase != pmi.InMPI || pids[r] == 0 || leaving[r] {
			continue // no MPI program, or in MPI_Finalize
		}
		if !met {
			return fmt.Errorf("rank %d is in MPI_Init", r)
		}
		if ends[r] < elsewhere {
			return fmt.Errorf("rank %d is not yet connected to all", r)
		}
		for _, path := range procfs.TreeFiles(pids[r]) {
			if strings.HasPrefix(path, "/proc/") {
				return fmt.Errorf("rank %d reads %s", r, path)
			}
		}
	}
	return nil
}
