package addresses

import (
	"net/netip"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// place is what a pod sees of the interfaces of its present host.
type place struct {
	link  string           // has the primary address
	shown []netnames.Shown // with the loopback's
}

// query makes a request that has no socket and no effect, and never waits for another pod.
func (n *Network) query(q netcall.Request) netcall.Reply {
	answered := make(chan netcall.Reply, 1)
	q.Sure = true
	n.supervisor.Call(q, none, netcall.Caller{MustYield: func() bool { return false }, Done: func(r netcall.Reply, _ int) { answered <- r }})
	return <-answered
}

func (n *Network) findPlace() *place {
	if p := n.place.Load(); p != nil {
		return p
	}
	reply, loopback := n.query(netcall.Request{Op: netcall.Interface}), netip.AddrFrom4([4]byte{127, 0, 0, 1})
	p := &place{link: reply.Link, shown: []netnames.Shown{{Link: "lo", Actual: loopback, Virtual: loopback}}}
	if p.shown = append(p.shown, n.Show(reply.Host, netnames.Interfaces())...); p.link != "" { // else the pod is a standby
		n.place.Store(p)
	}
	return p
}

// Link returns the name of the interface that has the pod's primary address, or "" if there is none yet.
func (n *Network) Link() string { return n.findPlace().link }
