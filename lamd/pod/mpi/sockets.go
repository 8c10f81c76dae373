package mpi

import (
	"context"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// prober looks at the receive queues of ranks.
type prober struct {
	running func() map[job.Rank]int
}

// Unread implements pmi.Prober: the sockets of the ranks are those of
// /proc/PID/fd, their queues those of /proc/net/tcp (proc_pid_net(5)).
func (p prober) Unread(_ context.Context, ranks []job.Rank) (bool, error) {
	sockets, err := procfs.TCPSockets()
	unread := procfs.UnreadSockets(sockets)
	if err != nil || len(unread) == 0 {
		return false, err
	}
	running := p.running()
	for _, r := range ranks {
		for _, to := range procfs.TreeFiles(running[r]) {
			if unread[to] {
				return true, nil
			}
		}
	}
	return false, nil
}
