package hostnet

import (
	"context"
	"crypto/subtle"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/lamd/peer/podconn"
	"github.com/lampause/lampause/process/socket"
)

// firewall records which real addresses of other pods can be reached. Once one could not, all further ones are reached by
// way of their daemons, so that a firewall that drops packets costs one wait. Safe for concurrent use.
type firewall struct {
	open   sync.Map // netip.AddrPort
	blocks atomic.Bool
}

func (f *firewall) isOpen(at netip.AddrPort) bool {
	_, open := f.open.Load(at)
	return open
}

// forget precedes a recovery: pods move, and a dead host has looked like a firewall.
func (f *firewall) forget() {
	f.open.Clear()
	f.blocks.Store(false)
}

// redialPause precedes the next try of a connection that a daemon has not handed off, as when it restarts.
const redialPause = listenerTTL

// dialUnknown connects to a listener of another pod that a firewall may hide. It waits for the other host.
//
// Expected errors: those of socket.Hosted.Dial; context.Canceled, with which the program repeats its call.
func (c *call) dialUnknown(to netip.AddrPort, found answer) error {
	if !c.firewall.blocks.Load() {
		err := c.sockets.TryDial(c.Socket, to, found.At, c.MPI)
		if err == nil || errors.Is(err, unix.EINPROGRESS) {
			c.firewall.open.Store(found.At, true)
			return err
		}
	}
	pod := c.findPod()
	err := c.sockets.DialDaemon(c.Socket, to, netip.AddrPortFrom(pod.Host, c.cfg.DaemonPort), c.MPI, func(from socket.Caller) []byte {
		return c.peers.MakeHeader(pod, podconn.Program{From: from.From, To: from.To, Secret: found.Secret})
	})
	if errors.Is(err, socket.ErrBlocked) {
		time.Sleep(redialPause)
		return context.Canceled
	}
	if errors.Is(err, unix.EINPROGRESS) && c.firewall.blocks.CompareAndSwap(false, true) {
		c.cfg.Log.Info().Stringer("blocked", found.At).Msg("connections to other nodes go to their daemons' port")
	}
	return err
}

// receiveHandoff takes a connection that a program of another pod has made to this node's daemon.
func (n *Network) receiveHandoff(p podconn.Program, fd int) error {
	if subtle.ConstantTimeCompare([]byte(p.Secret), []byte(n.secret)) != 1 || n.pod.PodOf(p.To.Addr()) != n.pod.Self {
		return errors.Join(errors.New("the connection is not of this job"), unix.Close(fd))
	}
	return n.queues.Receive(fd, socket.Caller{From: p.From, To: p.To})
}
