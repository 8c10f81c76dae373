package conduct

import (
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// broker gathers the arrivals of a job's pods at PMI barriers. A new leader or
// incarnation starts without them, and asks the pods for every barrier at which
// they ever arrived.
type broker struct {
	c       *conductor
	seqs    map[int]*barrier
	pulling map[job.PodIndex]bool
	pullAt  time.Duration // next time to ask; 0 = no need
}

// barrier is one numbered barrier.
type barrier struct {
	puts    map[job.PodIndex]map[string]string
	tickets []Ticket
	early   bool // complete although pods are missing

	answer BarrierAnswer // the last one, if no pod has arrived since
}

// pullEvery is how often the leader asks pods that are missing at a barrier where
// others wait.
const pullEvery = time.Second

// pullPods is how many pods can send their barriers in that time.
const pullPods = 100

// keepBarriers bounds how many barriers are remembered.
const keepBarriers = 32

// reset forgets all arrivals and tells the waiting pods to post again.
func (b *broker) reset() {
	var tickets []Ticket
	for _, seq := range sortedKeys(b.seqs) {
		tickets = append(tickets, b.seqs[seq].tickets...)
	}
	if len(tickets) > 0 {
		b.c.l.emit(BarrierAnswer{Job: b.c.id, Tickets: tickets, Stale: true})
	}
	b.seqs, b.pulling, b.pullAt = map[int]*barrier{}, map[job.PodIndex]bool{}, 0
}

func sortedKeys(m map[int]*barrier) []int { return slices.Sorted(maps.Keys(m)) }

// barrier routes an arrival.
func (l *Leader) barrier(ev Barrier) {
	c := l.jobs[ev.Barrier.Job]
	f := ev.Barrier
	if c == nil || c.mode == ending || f.Incarnation != c.inc || f.Pod < 0 || int(f.Pod) >= len(c.j.Pods) {
		l.emit(BarrierAnswer{Job: f.Job, Tickets: []Ticket{ev.Ticket}, Reply: podapi.BarrierReply{Seq: f.Seq}, Stale: true})
		return
	}
	c.broker.arrive(f, ev.Ticket)
}

func (b *broker) arrive(f podapi.Barrier, t Ticket) {
	fe := b.seqs[f.Seq]
	if fe == nil {
		fe = &barrier{puts: map[job.PodIndex]map[string]string{}}
		b.seqs[f.Seq] = fe
		defer b.forgetOldest()
	}
	if had, ok := fe.puts[f.Pod]; !f.Ask && (!ok || !maps.Equal(had, f.Puts)) {
		fe.puts[f.Pod], fe.answer = f.Puts, BarrierAnswer{}
	}
	fe.early = fe.early || f.Early
	if t != 0 && f.Again {
		b.c.l.emit(BarrierAnswer{Job: b.c.id, Tickets: []Ticket{t}, Reply: podapi.BarrierReply{Seq: f.Seq}})
	} else if t != 0 {
		fe.tickets = append(fe.tickets, t)
	}
	if len(fe.puts) < len(b.c.j.Pods) && !fe.early {
		// Pods are asked only where arrivals may be lost: not in an incarnation
		// that this leader launched itself.
		if b.pullAt == 0 && len(fe.tickets) > 0 && (b.c.adopted || b.c.inc > 1) {
			b.pullAt = b.c.l.now
		}
		return
	}
	if len(fe.tickets) == 0 {
		return
	}
	a := &fe.answer
	if a.Answered == 0 {
		*a = BarrierAnswer{Job: b.c.id, Round: fe.tickets[0], Reply: podapi.BarrierReply{Seq: f.Seq, Puts: map[string]string{}}}
		for _, puts := range fe.puts {
			maps.Copy(a.Reply.Puts, puts)
		}
	}
	a.Tickets, a.Answered, fe.tickets = fe.tickets, a.Answered+len(fe.tickets), nil
	b.c.l.emit(*a)
}

func (b *broker) forgetOldest() {
	if keys := sortedKeys(b.seqs); len(keys) > keepBarriers && len(b.seqs[keys[0]].tickets) == 0 {
		delete(b.seqs, keys[0])
	}
}

func (b *broker) next(d *deadline) {
	if b.pullAt > 0 {
		d.by(b.pullAt)
	}
}

// tick asks the pods that are missing at a barrier.
func (b *broker) tick() {
	if b.pullAt == 0 || b.pullAt > b.c.l.now {
		return
	}
	missing := map[job.PodIndex]bool{}
	for _, fe := range b.seqs {
		if len(fe.tickets) == 0 {
			continue
		}
		for _, p := range b.c.pods() {
			if _, ok := fe.puts[p]; !ok && !fe.early {
				missing[p] = true
			}
		}
	}
	b.pullAt = 0
	if len(missing) == 0 {
		return
	}
	b.pullAt = b.c.l.now + pullEvery
	for _, p := range b.c.pods() {
		if missing[p] && !b.pulling[p] {
			b.pull(p)
		}
	}
}

func (b *broker) pull(p job.PodIndex) {
	c := b.c
	b.pulling[p] = true
	node := c.j.Pods[p].Node
	limit := pullEvery * time.Duration(1+len(c.j.Pods)/pullPods)
	c.l.request(c.scope, limit, limit, func(ref Ref, timeout time.Duration) Action {
		return PullBarriers{Ref: ref, Job: c.id, Pod: p, Node: node, Timeout: timeout}
	}, func(d Done) {
		b.pulling[p] = false
		for _, f := range d.Barriers {
			if f.Pod == p {
				b.arrive(f, 0)
			}
		}
	})
}
