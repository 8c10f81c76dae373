package mpi

import (
	"context"
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// prober looks at the receive queues of ranks.
type prober struct {
	running  func() map[job.Rank]int
	promoted func() []string
}

// Unread implements pmi.Prober: the sockets of the ranks are those of
// /proc/PID/fd, their queues those of /proc/net/tcp of the pod's network
// namespace (proc_pid_net(5)), unless they are promoted.
func (p prober) Unread(_ context.Context, ranks []job.Rank) (bool, error) {
	sockets, err := procfs.TCPSockets()
	unread, promoted := procfs.UnreadSockets(sockets), p.promoted()
	if err != nil || len(unread)+len(promoted) == 0 {
		return false, err
	}
	running := p.running()
	for _, r := range ranks {
		for _, to := range procfs.TreeFiles(running[r]) {
			if unread[to] || slices.Contains(promoted, to) {
				return true, nil
			}
		}
	}
	return false, nil
}
