package netprobe

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/doctor"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodeapi"
	"github.com/lampause/lampause/lamd/nodelink"
)

// Path is the route of a Host in the node API.
const Path = "/v1/node/netprobe"

// Values of Request.Op.
const (
	opListen = "listen"
	opTry    = "try"
	opClose  = "close"
)

// Request is one step of a probe.
type Request struct {
	ID    string `json:"id"`
	Op    string `json:"op"`
	Ports []Port `json:"ports,omitempty"` // to try
}

// Reply answers a Request.
type Reply struct {
	Link    string    `json:"link,omitempty"`    // the interface with the node's address
	Lacks   *Obstacle `json:"lacks,omitempty"`   // of this host by itself
	Ports   []Port    `json:"ports,omitempty"`   // at which it listens
	Blocked []Port    `json:"blocked,omitempty"` // of those that it has tried
}

// Port is where a host listens for a probe.
type Port struct {
	Node     job.NodeID     `json:"node,omitempty"`
	Protocol string         `json:"protocol"`
	Addr     netip.AddrPort `json:"addr"`
	Why      string         `json:"why,omitempty"` // it is blocked
}

// Host is a host's part in probes. Safe for concurrent use.
type Host struct {
	Addr netip.Addr // of the node

	open sync.Map // Request.ID -> []io.Closer
}

// listenMax is the time after which a host closes the ports of a probe that was given up.
const listenMax = 30 * time.Second

// Do carries out a request.
//
// Expected errors: apierror.NoSuch if the ports of the probe have not stayed open.
func (h *Host) Do(ctx context.Context, q Request) (Reply, error) {
	switch {
	case q.Op == opListen:
		return h.listen(ctx, q.ID), nil
	case q.Op == opTry:
		return Reply{Blocked: tryPorts(ctx, q)}, nil
	case !h.closePorts(q.ID):
		return Reply{}, apierror.New(apierror.NoSuch, "no probe %s here", q.ID)
	}
	return Reply{}, nil
}

func (h *Host) listen(ctx context.Context, id string) (r Reply) {
	var sockets []io.Closer
	defer func() {
		h.open.Store(id, sockets)
		time.AfterFunc(listenMax, func() { h.closePorts(id) })
	}()
	if reason, remedy := doctor.CheckHostNetwork(); reason != "" {
		return Reply{Lacks: &Obstacle{Reason: reason, Remedy: remedy}}
	}
	r.Link, _ = nodelink.ParentOf(h.Addr) // without the address, listening fails
	for _, protocol := range []string{"tcp", "udp"} {
		// Firewalls may pass only the ports that the kernel chooses, or only low ones, such as Open MPI takes.
		for _, first := range []int{0, 1400 + rand.IntN(500)} { //nolint:gosec // no secret
			socket, at, err := listenFrom(ctx, protocol, netip.AddrPortFrom(h.Addr, uint16(first)), id) //nolint:gosec // a port
			if err != nil {
				return Reply{Lacks: &Obstacle{Reason: err.Error(), Remedy: "let users listen on all ports above 1023"}}
			}
			sockets = append(sockets, socket)
			r.Ports = append(r.Ports, Port{Protocol: protocol, Addr: netip.MustParseAddrPort(at.String())})
		}
	}
	return r
}

// listenFrom takes the first free port from at on. The kernel answers TCP by itself, however busy this process is.
func listenFrom(ctx context.Context, protocol string, at netip.AddrPort, word string) (_ io.Closer, _ net.Addr, err error) {
	var lc net.ListenConfig
	for {
		if protocol == "tcp" {
			var l net.Listener
			if l, err = lc.Listen(ctx, protocol, at.String()); err == nil {
				return l, l.Addr(), nil
			}
		} else {
			var c net.PacketConn
			if c, err = lc.ListenPacket(ctx, protocol, at.String()); err == nil {
				go Echo(c, word) // ends with c
				return c, c.LocalAddr(), nil
			}
		}
		if at.Port() == 0 || !errors.Is(err, syscall.EADDRINUSE) {
			return nil, nil, err
		}
		at = netip.AddrPortFrom(at.Addr(), at.Port()+1)
	}
}

func (h *Host) closePorts(id string) (wereOpen bool) {
	value, _ := h.open.LoadAndDelete(id)
	sockets, wereOpen := value.([]io.Closer)
	for _, s := range sockets {
		_ = s.Close() // it has no data
	}
	return wereOpen
}

// tryPorts returns the ports that do not answer.
func tryPorts(ctx context.Context, q Request) []Port {
	nodeapi.AtMost(-1, len(q.Ports), func(i int) {
		p, word := &q.Ports[i], q.ID
		if p.Protocol == "tcp" {
			word = ""
		}
		if err := Reach(ctx, p.Protocol, p.Addr.String(), word); err != nil {
			p.Why = Describe(err)
		}
	})
	return slices.DeleteFunc(q.Ports, func(p Port) bool { return p.Why == "" })
}
