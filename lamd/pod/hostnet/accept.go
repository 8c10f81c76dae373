package hostnet

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
)

// findCaller asks the pods on the host from which a connection has come, by its real addresses. found gets nil for a stranger,
// and is not called if a pod is replaced first.
func (n *Network) findCaller(from, to netip.AddrPort, found func(*socket.Caller)) {
	self, book := n.place()
	host := n.sources.findHost(from.Addr())
	var askNext func(pods []job.PodAddress)
	askNext = func(pods []job.PodAddress) {
		i := slices.IndexFunc(pods, func(pod job.PodAddress) bool {
			return pod.Host == host || pod.IP == self.IP && from.Addr().IsLoopback()
		})
		if i < 0 {
			n.cfg.Log.Debug().Stringer("from", from).Msg("a connection from outside of the job is reset")
			found(nil)
			return
		}
		n.post(pods[i], question{From: from, To: to}, func(said answer) {
			if c := said.Caller; c != nil && (n.pod.PodOf(c.To.Addr()) == self.IP || pods[i].IP == self.IP) {
				found(c)
			} else {
				askNext(pods[i+1:])
			}
		})
	}
	askNext(book)
}

// accept ends a call with the listener's next connection. A stranger's is reset, and gives ECONNABORTED.
func (n *Network) accept(c *netcall.Call) {
	next, err := n.queues.Peek(c.Socket)
	if next == nil {
		c.Fail(cmp.Or[error](err, unix.EAGAIN))
		return
	}
	cancel := func() { c.Fail(errors.Join(context.Canceled, n.queues.Leave(c.Socket, next))) }
	resume := c.Suspend(cancel)
	next.AfterCheck(func() {
		resume(func() {
			if !next.IsStranger() && c.Commit() != nil {
				cancel()
				return
			}
			got, err := n.queues.Take(c.Socket, next, c.MPI)
			c.Finish(netcall.Reply{Addr: got.Peer, Plain: got.Plain}, got.FD, err)
		})
	})
}
