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

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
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
	Lacks   *Obstacle `json:"lacks,omitempty"`   // of this host by itself
	Ports   []Port    `json:"ports,omitempty"`   // at which it listens
	Blocked []Port    `json:"blocked,omitempty"` // of those that it has tried
}

// Port is where a host listens for a probe.
type Port struct {
	Node job.NodeID     `json:"node,omitempty"`
	Addr netip.AddrPort `json:"addr"`
	Why  string         `json:"why,omitempty"` // it is blocked
}

// Host is a host's part in probes. Safe for concurrent use.
type Host struct {
	Addr netip.Addr // of the node

	open sync.Map // Request.ID -> []io.Closer
}

const (
	listenMax  = 30 * time.Second // after which a host closes the ports of a probe that was given up
	connectMax = 2 * time.Second  // for a firewall that drops packets; a lost one is sent again after a second
)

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
	// Firewalls may pass only the ports that the kernel chooses, or only low ones, such as Open MPI takes.
	for _, first := range []uint16{0, 1400 + rand.N[uint16](500)} { //nolint:gosec // no secret
		l, err := listenFrom(ctx, netip.AddrPortFrom(h.Addr, first))
		if err != nil {
			return Reply{Lacks: &Obstacle{Reason: err.Error(), Remedy: "let users listen on all ports above 1023"}}
		}
		sockets, r.Ports = append(sockets, l), append(r.Ports, Port{Addr: netip.MustParseAddrPort(l.Addr().String())})
	}
	return r
}

// listenFrom takes the first free port from at on. The kernel answers there by itself, however busy this process is.
func listenFrom(ctx context.Context, at netip.AddrPort) (net.Listener, error) {
	for ; ; at = netip.AddrPortFrom(at.Addr(), at.Port()+1) {
		if l, err := new(net.ListenConfig).Listen(ctx, "tcp", at.String()); at.Port() == 0 || !errors.Is(err, syscall.EADDRINUSE) {
			return l, err
		}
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
	ctx, cancel := wait.WithTimeout(ctx, connectMax)
	defer cancel()
	nodeapi.AtMost(-1, len(q.Ports), func(i int) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", q.Ports[i].Addr.String())
		switch errno, rejected := errors.AsType[syscall.Errno](err); {
		case err == nil:
			_ = c.Close() // it has no data
		case rejected:
			q.Ports[i].Why = errno.Error()
		default:
			q.Ports[i].Why = "no answer"
		}
	})
	return slices.DeleteFunc(q.Ports, func(p Port) bool { return p.Why == "" })
}
