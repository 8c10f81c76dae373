package scale

import (
	"container/heap"
	"slices"
	"time"

	"github.com/lampause/lampause/job"
)

// clock is virtual time, with what is to happen in it.
type clock struct {
	now    time.Duration
	agenda agenda
	seq    uint64
}

type event struct {
	at  time.Duration
	seq uint64 // orders those of the same time
	do  func()
}

// agenda is a heap of events, the next one first.
type agenda []event

// Len implements heap.Interface.
func (a agenda) Len() int { return len(a) }

// Less implements heap.Interface.
func (a agenda) Less(i, j int) bool {
	return a[i].at < a[j].at || a[i].at == a[j].at && a[i].seq < a[j].seq
}

// Swap implements heap.Interface.
func (a agenda) Swap(i, j int) { a[i], a[j] = a[j], a[i] }

// Push implements heap.Interface.
func (a *agenda) Push(e any) { *a = append(*a, e.(event)) }

// Pop implements heap.Interface.
func (a *agenda) Pop() any {
	e := (*a)[len(*a)-1]
	*a = (*a)[:len(*a)-1]
	return e
}

func (c *clock) at(t time.Duration, do func()) {
	c.seq++
	heap.Push(&c.agenda, event{t, c.seq, do})
}

// every calls do at first and then in a period, for ever.
func (c *clock) every(first, period time.Duration, do func()) {
	c.at(first, func() {
		do()
		c.every(first+period, period, do)
	})
}

// advance lets the next event happen.
func (c *clock) advance() {
	e := heap.Pop(&c.agenda).(event)
	c.now = e.at
	e.do()
}

// servers are cores, or one direction of a link: when each is free again.
type servers []time.Duration

// take queues work that comes now, and returns when it is done.
func (s servers) take(now, work time.Duration) time.Duration {
	i := slices.Index(s, slices.Min(s))
	s[i] = max(s[i], now) + work
	return s[i]
}

// host is a simulated node.
type host struct {
	id           job.NodeID
	cpu, in, out servers
	lost         bool
}

// Traffic is what the leader has sent and received, without requests for leases.
type Traffic struct {
	Messages int `json:"messages"`
	Bytes    int `json:"bytes"`

	AllBytes int `json:"all_bytes,omitempty"` // of the requests and answers between any two nodes
}

// network carries messages between hosts and has them work, as a Model says.
type network struct {
	clock
	model   Model
	leader  *host
	traffic Traffic
}

// envelope is about what HTTP adds to a message, in bytes.
const envelope = 150

// timeSlice is how long a goroutine keeps a core for which others wait. The kernel's slices are shorter.
const timeSlice = 10 * time.Millisecond

// compute takes a core of h for a while, in turns with other work.
func (n *network) compute(h *host, d time.Duration, then func()) {
	if d <= timeSlice || n.model.Shared { // no leases are carried there, and Fit counts whole turns
		n.at(h.cpu.take(n.now, d), then)
		return
	}
	n.at(h.cpu.take(n.now, timeSlice), func() { n.compute(h, d-timeSlice, then) })
}

// work has h do what the model calls name.
func (n *network) work(h *host, name string, then func()) {
	c := n.model.Work[name]
	n.compute(h, duration(c.CPUMS, time.Millisecond), func() { n.at(n.now+duration(c.WaitMS, time.Millisecond), then) })
}

// coding is the processor time for encoding or decoding bytes of JSON.
func (n *network) coding(bytes int) time.Duration {
	return duration(float64(bytes)*n.model.ByteNS, time.Nanosecond)
}

// send carries a message of JSON. A lost host gets none.
func (n *network) send(from, to *host, bytes int, then func()) {
	n.count(from, to, bytes)
	n.deliver(from, to, bytes, bytes, then)
}

// count adds a message to the traffic.
func (n *network) count(from, to *host, bytes int) {
	if from != to {
		n.traffic.AllBytes += bytes + envelope
	}
	if from != to && (from == n.leader || to == n.leader) {
		n.traffic.Messages++
		n.traffic.Bytes += bytes + envelope
	}
}

// deliver is send for a message that is not counted, and of which the sender has to encode only some bytes.
func (n *network) deliver(from, to *host, encoded, bytes int, then func()) {
	each := duration(n.model.MessageUS, time.Microsecond)
	n.compute(from, each+n.coding(encoded), func() {
		n.carry(from, to, bytes+envelope, func() { n.compute(to, each+n.coding(bytes), then) })
	})
}

// carry takes bytes over the links of two hosts.
func (n *network) carry(from, to *host, bytes int, then func()) {
	if to.lost {
		return
	}
	if from == to || n.model.Shared {
		then()
		return
	}
	d := duration(8*float64(bytes)/n.model.Gbits, time.Nanosecond)
	n.at(max(from.out.take(n.now, d), to.in.take(n.now, d))+duration(n.model.LatencyUS, time.Microsecond), then)
}

// after returns a function whose nth call calls then.
func after(n int, then func()) func() {
	return func() {
		if n--; n == 0 {
			then()
		}
	}
}
