package node

import (
	"context"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// CPUTime returns the CPU time so far of this daemon, and of the supervisors that it has for a job, standbys
// included. Their children do not count: those are ranks, or carry the ranks' own calls and traffic.
func (n *Node) CPUTime(_ context.Context, id job.ID) (time.Duration, error) {
	const tick = 10 * time.Millisecond // USER_HZ, see proc_pid_stat(5)
	sum := cost.OwnCPU()
	for _, p := range slices.Concat(n.pods.list(), n.pods.listStandbys()) {
		s := p.supervisor.Load()
		if p.id.Job != id || s == nil {
			continue
		}
		if st, err := procfs.ReadStat(s.pid); err == nil && st.StartTicks == s.start { // else it has ended
			sum += time.Duration(st.UserTicks+st.SystemTicks) * tick //nolint:gosec // far below the limit
		}
	}
	return sum, nil
}
