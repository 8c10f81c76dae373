package mpi

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/ptrace"
)

// Under MPICH's own launcher, the barrier at which MPI_Finalize can hang (see package pmi) is not ours to complete.
// The connection on which the late rank awaits its answer is shut down instead. That ends the wait as the other
// rank's exit would, and loses nothing: both have delivered all their messages.

const (
	finalizeLook = time.Second
	hydraProxy   = "hydra_pmi_proxy"

	// flushRequest is how UCX asks for an acknowledgement over TCP: a put of no bytes to address 0, which a serial
	// number of 4 bytes follows. Source: uct_tcp_ep_flush in UCX 1.13.
	flushRequest = "\x21\x14\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00"
	flushSize    = len(flushRequest) + 4
)

// WatchFinalize ends those hangs, until ctx ends. idle runs a function while nothing else may freeze the ranks.
func (l *Library) WatchFinalize(ctx context.Context, processes func() map[int]job.Rank, idle func(context.Context, func(context.Context) error) error) error {
	var before map[int]bool
	for range wait.AlignedTicks(ctx, finalizeLook) {
		running := false // to list the processes would lengthen a stall
		if _ = idle(ctx, func(context.Context) error { running = true; return nil }); !running {
			continue
		}
		now := map[int]bool{}
		unread := sync.OnceValue(listUnread)
		for pid := range processes() {
			if name, _ := procfs.Read(pid, "comm"); strings.TrimSpace(string(name)) != hydraProxy { // or it has ended
				continue
			}
			ranks, _ := procfs.Tree(pid) // likewise
			for _, rank := range ranks {
				if now[rank] = awaitsLauncher(rank); now[rank] && before[rank] {
					_ = idle(ctx, func(context.Context) error { return refuseFlushes(rank, unread) }) // the next look tries again
				}
			}
		}
		before = now
	}
	return ctx.Err()
}

// awaitsLauncher reports whether a process sleeps in a read of its PMI connection. A frozen one does not.
func awaitsLauncher(pid int) bool {
	call, _ := procfs.Read(pid, "syscall") // it has ended
	nr, args, _, ok := procfs.ParseSyscall(string(call))
	if !ok || nr != unix.SYS_READ {
		return false
	}
	env, _ := procfs.Environ(pid) // likewise
	st, err := procfs.ReadStat(pid)
	return err == nil && st.State == 'S' && slices.Contains(env, "PMI_FD="+strconv.FormatUint(args[0], 10))
}

// listUnread returns the connections with unread bytes, as /proc/PID/fd calls them.
func listUnread() map[string]bool {
	sockets, _ := procfs.TCPSockets() // the next look tries again
	return procfs.UnreadSockets(sockets)
}

// refuseFlushes shuts down the connections of a process that hold nothing but a flushRequest. Without kernel.Pidfd,
// fetching a descriptor freezes the process, so only the connections in unread are fetched.
func refuseFlushes(pid int, unread func() map[string]bool) error {
	nums, _ := procfs.FDs(pid) // it has ended
	nums = slices.DeleteFunc(nums, func(num int) bool {
		link, err := os.Readlink(procfs.FDPath(pid, num))
		return err != nil || !strings.HasPrefix(link, "socket:") || !kernel.Pidfd.Available() && !unread()[link]
	})
	if len(nums) == 0 {
		return nil
	}
	sys := kernel.New(nil)
	fds, err := ptrace.DupAll(sys, pid, nil, nums)
	for _, fd := range fds {
		data := make([]byte, flushSize+1)
		if n, _, err := unix.Recvfrom(fd, data, unix.MSG_PEEK|unix.MSG_DONTWAIT); err == nil && n == flushSize && strings.HasPrefix(string(data), flushRequest) {
			_ = sys.Shutdown(fd, unix.SHUT_WR) // else the peer is gone already
		}
		_ = unix.Close(fd) // a duplicate
	}
	return err
}
