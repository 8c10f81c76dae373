package mpi

import (
	"context"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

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
	unread, promoted := unreadSockets(sockets), p.promoted()
	if err != nil || len(unread)+len(promoted) == 0 {
		return false, err
	}
	running := p.running()
	for _, r := range ranks {
		for _, to := range openFiles(running[r]) {
			if ino, ok := strings.CutPrefix(to, "socket:["); ok && unread[strings.TrimSuffix(ino, "]")] || slices.Contains(promoted, to) {
				return true, nil
			}
		}
	}
	return false, nil
}

// openFiles returns what the descriptors of a rank refer to. The MPI program may
// be started by a shell: all that the rank started counts.
func openFiles(rank int) []string {
	var out []string
	pids, _ := procfs.Tree(rank) // none: it has ended
	for _, pid := range pids {
		fds, _ := procfs.FDs(pid) // likewise
		for _, fd := range fds {
			if to, err := os.Readlink(procfs.FDPath(pid, fd)); err == nil { // else closed meanwhile
				out = append(out, to)
			}
		}
	}
	return out
}

// unreadSockets returns the inodes of the connections with unread bytes:
// established, or closed by the peer.
func unreadSockets(all []procfs.Socket) map[string]bool {
	out := map[string]bool{}
	for _, s := range all {
		if s.Unread > 0 && (s.State == unix.BPF_TCP_ESTABLISHED || s.State == unix.BPF_TCP_CLOSE_WAIT) {
			out[s.Inode] = true
		}
	}
	return out
}
