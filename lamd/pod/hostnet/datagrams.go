package hostnet

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/lampause/lampause/job"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/process/socket/datagram"
)

const (
	groupFinding     = "a program has sent IPv6 multicasts, which reach only the job's sockets on its own node; use an IPv4 group instead"
	unwatchedFinding = "a UDP socket had a descriptor number that is not watched, after dup2 or among very many descriptors: " +
		"recvmsg on it names senders by loopback addresses, and sendmsg with MSG_NOSIGNAL reaches only those; leave it at its first number"
)

// makeUDP makes a call on a UDP socket. pod-init has committed those that change it.
func (c *call) makeUDP() (reply netcall.Reply, err error) {
	relay := c.sockets.Datagrams()
	switch c.Op {
	case netcall.Bind:
		err = relay.Bind(c.Socket, c.Addr)
	case netcall.Connect:
		reply.GoOn, err = relay.Connect(c.Socket, c.Addr)
	case netcall.Datagram:
		if reply.Addr, reply.Group, err = relay.Route(c.Socket, c.Addr); reply.Group && c.Addr.Addr().Is6() {
			c.found.Store(groupFinding, true)
		}
	case netcall.Sent:
		relay.Forward()
	case netcall.Copy:
		reply.GoOn = true
	case netcall.Sender:
		reply.Addr = relay.Peer(c.Addr)
	case netcall.SockName:
		if reply.Addr, _ = relay.Names(c.Socket); !reply.Addr.IsValid() {
			reply.Addr, _, _, err = c.sockets.Names(c.Socket)
		}
	default:
		_, reply.Addr = relay.Names(c.Socket)
		reply.GoOn = !reply.Addr.IsValid()
	}
	if errors.Is(err, datagram.ErrDevice) {
		c.warnOnce(err.Error())
	} else if c.Unwatched && datagram.IsRelayed(c.sys, c.Socket) {
		c.found.Store(unwatchedFinding, true)
	}
	return reply, err
}

// Findings names what the programs may have seen otherwise than in a plain job.
func (n *Network) Findings() (notes []job.Note) {
	for _, text := range []string{groupFinding, unwatchedFinding} {
		if _, found := n.found.Load(text); found {
			notes = append(notes, job.Note{Kind: job.NoteState, Text: text})
		}
	}
	return notes
}

// warnOnce explains an error that a program gets.
func (n *Network) warnOnce(text string) {
	if _, told := n.warned.LoadOrStore(text, true); !told {
		n.cfg.Warn(text)
	}
}

// refuseFastOpen answers netcall.Datagram for a TCP socket, where the address counts only with MSG_FASTOPEN.
func (c *call) refuseFastOpen() (netcall.Reply, error) {
	if info, err := c.sys.TCPInfo(c.Socket); err == nil && info.State == unix.BPF_TCP_CLOSE {
		return netcall.Reply{}, unix.EOPNOTSUPP
	}
	return netcall.Reply{GoOn: true}, nil
}

// sendDatagrams is a datagram.Sender.
func (n *Network) sendDatagrams(ctx context.Context, to netip.Addr, b *datagram.Batch) {
	for _, pod := range n.Book() {
		if pod.IP == to {
			_, _ = n.ask(ctx, pod, question{Datagrams: b}) // else a recovery has begun
		}
	}
}

// flushLimit bounds the wait for a pod that does not answer.
const flushLimit = 5 * time.Second

// FlushDatagrams ends the freeze of a checkpoint, so that no datagram is on its way when sockets are captured.
//
// Expected errors: one that says so.
func (n *Network) FlushDatagrams(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushLimit)
	defer cancel()
	if n.sockets.Datagrams().Flush(ctx) != nil {
		return errors.New("datagrams are on their way to a node that does not answer")
	}
	return nil
}
