package hostnet

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/process/socket"
)

// Server serves the socket calls that pod-init intercepts. It answers accept(2) from socket.Queues, which a pod with a network
// namespace needs, too. Safe for concurrent use.
type Server struct {
	*netcall.Server
	Queues *socket.Queues

	network *Network
}

// NewServer returns the server of a pod with a network namespace, whose Queues have to go to the pod's socket.Streams.
// A Network has its own.
//
// Expected errors: EMFILE.
func NewServer() (*Server, error) {
	calls, err := netcall.NewServer()
	if err != nil {
		return nil, err
	}
	return &Server{Server: calls, Queues: &socket.Queues{RequestAccepts: calls.RequestAccepts}}, nil
}

// Run answers pod-init until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	return s.Serve(ctx, func(c *netcall.Call) {
		if c.Op == netcall.Accept {
			s.accept(c)
		} else {
			s.network.serveCall(c)
		}
	})
}

// accept ends a call with the listener's next connection. A stranger's is reset, and gives ECONNABORTED.
func (s *Server) accept(c *netcall.Call) {
	next, err := s.Queues.Peek(c.Socket)
	if next == nil {
		c.Fail(cmp.Or[error](err, unix.EAGAIN))
		return
	}
	cancel := func() { c.Fail(errors.Join(context.Canceled, s.Queues.Leave(c.Socket, next))) }
	resume := c.Suspend(cancel)
	next.AfterCheck(func() {
		resume(func() {
			if !next.IsStranger() && c.Commit() != nil {
				cancel()
				return
			}
			got, err := s.Queues.Take(c.Socket, next, c.MPI)
			c.Finish(netcall.Reply{Addr: got.Peer, Plain: got.Plain}, got.FD, err)
		})
	})
}
