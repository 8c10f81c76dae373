package socket

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/lampause/lampause/job"
)

// Route names the connections between an address of this pod and one of another pod.
type Route struct{ Local, Remote netip.Addr }

// Pairing is one pod's part of Pair. Most ends need nothing from their peer but the knowledge that it exists, and that
// each has received all that the other has written. The checksums of two such ends add up to 0. So marks are exchanged
// only for a route whose two sums do not cancel, and for none if the sums of all pods do.
//
// Its methods may be called concurrently, except Accept with Peers, or twice for one route.
type Pairing struct {
	within []Mark // peers in the pod itself
	routes map[Route]*routeEnds
}

type routeEnds struct {
	marks []Mark
	sum   uint64

	exchanged bool
	peers     []Mark // if exchanged
}

// NewPairing pairs the connections within a pod, and sums the others. marks are those after CaptureRecv.
//
// Expected errors: those of Pair.
func NewPairing(marks []Mark) (*Pairing, error) {
	ends := make(map[Flow]int, len(marks))
	for _, m := range marks {
		ends[m.Flow]++
	}
	p := &Pairing{routes: map[Route]*routeEnds{}}
	var within []Mark // with the ends that are refused whatever their peers say
	for _, m := range marks {
		route, leaves := routeOf(m.Flow)
		if !leaves || ends[m.mirror().Flow] > 0 || ends[m.Flow] > 1 || m.State == stateSynSent || m.State == stateSynRecv {
			within = append(within, m)
			continue
		}
		r := p.routes[route]
		if r == nil {
			r = &routeEnds{}
			p.routes[route] = r
		}
		r.marks, r.sum = append(r.marks, m), r.sum+m.checksum()
	}
	peers, err := Pair(map[job.PodIndex][]Mark{0: within})
	if err != nil {
		return nil, err
	}
	p.within = peers[0]
	return p, nil
}

// routeOf returns the route of a flow, and whether the flow may lead to another pod.
func routeOf(f Flow) (r Route, leaves bool) {
	local, localErr := netip.ParseAddrPort(f.Local)
	remote, remoteErr := netip.ParseAddrPort(f.Remote)
	r = Route{local.Addr().Unmap(), remote.Addr().Unmap()}
	return r, localErr == nil && remoteErr == nil && r.Local != r.Remote && !r.Local.IsLoopback() && !r.Remote.IsLoopback()
}

// mirror stands for the mark of a peer whose checksum cancels that of m.
func (m Mark) mirror() Mark {
	return Mark{
		Flow: Flow{Local: m.Remote, Remote: m.Local}, State: stateEstablished, WriteSeq: m.RcvNxt, RcvNxt: m.WriteSeq,
	}
}

// checksum hashes a connection as its end with the lower address sees it. The other end negates the hash.
func (m Mark) checksum() uint64 {
	lower, higher := m, m.Local > m.Remote
	if higher {
		lower = m.mirror()
	}
	b := make([]byte, 0, 192)
	b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, lower.WriteSeq), lower.RcvNxt)
	b = append(append(append(b, lower.Local...), '-'), lower.Remote...)
	if higher {
		return -xxh3.Hash(b)
	}
	return xxh3.Hash(b)
}

// Routes lists the routes on which the pod has ends, in no order.
func (p *Pairing) Routes() []Route { return slices.Collect(maps.Keys(p.routes)) }

// Sum adds the checksums of the ends on some of the pod's Routes.
func (p *Pairing) Sum(routes ...Route) (sum uint64) {
	for _, r := range routes {
		sum += p.routes[r].sum
	}
	return sum
}

// Compare answers another pod, which names a route from its side and gives its sum. Unless the sums cancel, it returns
// this pod's marks of that route.
func (p *Pairing) Compare(theirs Route, sum uint64) (marks []Mark, cancels bool) {
	r := p.routes[Route{theirs.Remote, theirs.Local}]
	if r == nil {
		return nil, false
	}
	if r.sum+sum == 0 {
		return nil, true
	}
	return r.marks, false
}

// Accept pairs the ends on one of the pod's Routes with the marks that Compare has returned in the other pod. Each pod
// refuses only its own ends, for which it can prepare the next try.
//
// Expected errors: those of Pair.
func (p *Pairing) Accept(route Route, theirs []Mark) error {
	r, others := p.routes[route], byOurFlow(theirs)
	r.exchanged, r.peers = true, theirs
	var refused []Obstacle
	for _, m := range r.marks {
		peer, paired := others[m.Flow]
		if why := check(m, peer, paired); why != "" {
			refused = append(refused, obstacle(m, why))
		}
	}
	if len(refused) > 0 {
		return &Refusal{Obstacles: refused}
	}
	return nil
}

// Peers returns the marks for Settle and Trim.
//
// Precondition: the sums of all pods cancel, or Accept has succeeded in both pods for each route whose sums do not.
func (p *Pairing) Peers() []Mark {
	count := 0
	for _, r := range p.routes {
		count += len(r.marks)
	}
	peers := append(make([]Mark, 0, len(p.within)+count), p.within...)
	for _, r := range p.routes {
		if r.exchanged {
			peers = append(peers, r.peers...)
			continue
		}
		for _, m := range r.marks {
			peers = append(peers, m.mirror())
		}
	}
	return peers
}
