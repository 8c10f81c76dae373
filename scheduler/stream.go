package scheduler

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lampause/lampause/internal/api/trust"
)

// Port is the TCP port of raft on the address of a node.
const Port = 7947

// Stream carries raft between nodes: a listener that can dial. Addresses are
// those in Peer and in Node.Addr with Port.
type Stream interface {
	net.Listener
	Dial(ctx context.Context, address string, timeout time.Duration) (net.Conn, error)
}

// ListenTCP returns a Stream on a TCP address such as "10.0.0.1:7947", for the members of self's cluster.
func ListenTCP(ctx context.Context, address string, self *trust.Identity) (Stream, error) {
	var lc net.ListenConfig
	raw, err := lc.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("scheduler: listen: %w", err)
	}
	l, err := self.Listen(raw)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("scheduler: listen: %w", err), raw.Close())
	}
	return tcpStream{l, self}, nil
}

type tcpStream struct {
	net.Listener
	self *trust.Identity
}

func (s tcpStream) Dial(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	// Raft passes no node name, so the address must suffice.
	return s.self.Dial(ctx, &net.Dialer{Timeout: timeout}, address, "")
}

// layer makes a Stream a raft.StreamLayer.
type layer struct {
	Stream
	open context.Context // until the shutdown, which would wait for a dial to a node that is gone
}

func (l layer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return l.Stream.Dial(l.open, string(address), timeout)
}

// NodeAddress returns the raft address of a node.
func NodeAddress(n Node) string { return net.JoinHostPort(n.Addr, fmt.Sprint(Port)) }
