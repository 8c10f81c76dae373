package treeload

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// lists are the fields of a body that have an entry for each pod.
type lists struct {
	book      []job.PodAddress
	layout    []job.PodPlacement
	lost      []job.PodIndex
	hosts     []job.HostSlots
	hostnames []string
	first     []job.NodeAddresses
}

// swapLists returns a body with other lists, and those that it had.
func swapLists(body any, l lists) (_ any, had lists) {
	switch b := body.(type) {
	case podapi.PodSpec:
		had = lists{book: b.Book, layout: b.Layout, hosts: b.Spec.Hosts, hostnames: b.Spec.Hostnames, first: b.Spec.FirstHosts}
		b.Spec.FirstHosts = l.first
		b.Book, b.Layout, b.Spec.Hosts, b.Spec.Hostnames = l.book, l.layout, l.hosts, l.hostnames
		return b, had
	case podapi.PhaseRequest:
		had = lists{book: b.Book, lost: b.Lost}
		b.Book, b.Lost = l.book, l.lost
		return b, had
	}
	return body, had
}

// ranges is how lists travel. Entries mostly count up, so the size depends on the gaps and not on the pods. Names
// and addresses of hosts have gaps of their own, and are apart from the rest of their entries.
type ranges struct {
	Spec bool `json:"spec,omitempty"` // they are of a podapi.PodSpec, else of a podapi.PhaseRequest

	Book      []run[job.PodAddress] `json:"book,omitempty"`
	BookNames []run[string]         `json:"book_names,omitempty"`
	BookHosts []run[netip.Addr]     `json:"book_hosts,omitempty"`

	Layout      []run[job.PodPlacement] `json:"layout,omitempty"`
	LayoutNodes []run[job.NodeID]       `json:"layout_nodes,omitempty"`
	Stride      job.Rank                `json:"stride,omitempty"` // from the ranks of a pod to those of the next

	Lost      []run[job.PodIndex]  `json:"lost,omitempty"`
	Hosts     []run[job.HostSlots] `json:"hosts,omitempty"`
	Hostnames []run[string]        `json:"hostnames,omitempty"`

	First []run[job.NodeAddresses] `json:"first,omitempty"`
}

// run is an entry, and how many more follow from it.
type run[T any] struct {
	First T   `json:"first"`
	More  int `json:"more,omitempty"`
}

// fold loses nothing, whatever next does: an entry that is not its result begins a new run.
func fold[T any](all []T, next func(T) T) (runs []run[T]) {
	for i, x := range all {
		if i > 0 && reflect.DeepEqual(x, next(all[i-1])) {
			runs[len(runs)-1].More++
		} else {
			runs = append(runs, run[T]{First: x})
		}
	}
	return runs
}

func unfold[T any](runs []run[T], next func(T) T) (all []T) {
	for _, r := range runs {
		all = append(all, r.First)
		for range r.More {
			all = append(all, next(all[len(all)-1]))
		}
	}
	return all
}

// Packer remembers the last lists, for pods that are asked one after the other. It is safe for concurrent use.
type Packer struct {
	last [2]atomic.Pointer[folded] // of requests and of specs
}

type folded struct {
	lists  lists
	ranges *ranges
}

func (k *Packer) rangesOf(l lists, spec bool) *ranges {
	last := &k.last[0]
	if spec {
		last = &k.last[1]
	}
	now := folded{lists: l} // these very slices are compared in no time
	if was := last.Load(); was != nil && reflect.DeepEqual(was.lists, l) {
		now.ranges = was.ranges
	} else {
		now.ranges = l.fold(spec)
	}
	last.Store(&now)
	return now.ranges
}

func (l lists) fold(spec bool) *ranges {
	r := &ranges{Spec: spec, Lost: fold(l.lost, nextPod), Hosts: fold(l.hosts, nextHost), Hostnames: fold(l.hostnames, nextName)}
	r.First = fold(l.first, nextNodeAddresses)
	book, names, hosts := slices.Clone(l.book), make([]string, len(l.book)), make([]netip.Addr, len(l.book))
	for i := range book {
		names[i], hosts[i], book[i].Hostname, book[i].Host = book[i].Hostname, book[i].Host, "", netip.Addr{}
	}
	r.Book, r.BookNames, r.BookHosts = fold(book, nextAddress), fold(names, nextName), fold(hosts, netip.Addr.Next)
	layout, nodes := slices.Clone(l.layout), make([]job.NodeID, len(l.layout))
	for i := range layout {
		nodes[i], layout[i].Node = layout[i].Node, ""
	}
	if len(layout) > 1 && len(layout[0].Ranks) > 0 && len(layout[1].Ranks) > 0 {
		r.Stride = layout[1].Ranks[0] - layout[0].Ranks[0]
	}
	r.Layout, r.LayoutNodes = fold(layout, r.nextPlacement), fold(nodes, nextName)
	return r
}

// fill returns a body with the lists that were taken out of it.
func (r *ranges) fill(body json.RawMessage) (json.RawMessage, error) {
	l := lists{
		book: unfold(r.Book, nextAddress), layout: unfold(r.Layout, r.nextPlacement),
		lost: unfold(r.Lost, nextPod), hosts: unfold(r.Hosts, nextHost), hostnames: unfold(r.Hostnames, nextName),
		first: unfold(r.First, nextNodeAddresses),
	}
	names, hosts, nodes := unfold(r.BookNames, nextName), unfold(r.BookHosts, netip.Addr.Next), unfold(r.LayoutNodes, nextName)
	if len(names) != len(l.book) || len(hosts) != len(l.book) || len(nodes) != len(l.layout) {
		return nil, fmt.Errorf("%d addresses with %d names and %d hosts, %d pods on %d nodes", len(l.book), len(names), len(hosts), len(l.layout), len(nodes))
	}
	for i := range l.book {
		l.book[i].Hostname, l.book[i].Host = names[i], hosts[i]
	}
	for i := range l.layout {
		l.layout[i].Node = nodes[i]
	}
	if r.Spec {
		return withLists[podapi.PodSpec](body, l)
	}
	return withLists[podapi.PhaseRequest](body, l)
}

func withLists[T any](text json.RawMessage, l lists) (json.RawMessage, error) {
	var body T
	if err := json.Unmarshal(text, &body); err != nil {
		return nil, err
	}
	whole, _ := swapLists(body, l)
	return json.Marshal(whole)
}

func nextPod(p job.PodIndex) job.PodIndex { return p + 1 }

func nextHost(h job.HostSlots) job.HostSlots {
	h.Node = nextName(h.Node)
	return h
}

func nextNodeAddresses(n job.NodeAddresses) job.NodeAddresses {
	n.Interfaces = slices.Clone(n.Interfaces)
	for i, link := range n.Interfaces {
		n.Interfaces[i].Prefix = netip.PrefixFrom(link.Prefix.Addr().Next(), link.Prefix.Bits())
	}
	return n
}

// nextName counts up the last number of a name: n009.site becomes n010.site.
func nextName[T ~string](name T) T {
	const digits = "0123456789"
	end := strings.LastIndexAny(string(name), digits) + 1
	stem := strings.TrimRight(string(name[:end]), digits)
	n, err := strconv.Atoi(string(name[len(stem):end]))
	if err != nil {
		return name
	}
	return T(fmt.Sprintf("%s%0*d%s", stem, end-len(stem), n+1, name[end:]))
}

func nextAddress(a job.PodAddress) job.PodAddress {
	a.Pod, a.IP = a.Pod+1, a.IP.Next()
	mac, _ := net.ParseMAC(a.MAC) // empty if it is none
	for i := len(mac) - 1; i >= 0; i-- {
		if mac[i]++; mac[i] != 0 {
			break
		}
	}
	a.MAC = mac.String()
	return a
}

func (r *ranges) nextPlacement(p job.PodPlacement) job.PodPlacement {
	p.Pod, p.Ranks = p.Pod+1, slices.Clone(p.Ranks)
	for i := range p.Ranks {
		p.Ranks[i] += r.Stride
	}
	return p
}
