package scale

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/membership/tree"
	"github.com/lampause/lampause/mpi/pmi"
	"github.com/lampause/lampause/scheduler/conduct"
)

// exchange is the PMI barrier of MPI_Init, at which every rank publishes its address.
type exchange struct {
	puts    []map[string]string      // by pod
	waiting map[conduct.Ticket]*host // arrivals without an answer
	last    conduct.Ticket

	decoders servers // the share of the leader's cores that arrivals may take
}

// exchangeAddresses has all pods arrive at the barrier. The addresses differ in 40 digits, about as those of UCX do.
func (s *sim) exchangeAddresses() {
	if s.model.PutBytes == 0 {
		return
	}
	rnd, alike := rand.New(rand.NewPCG(1, 1)), strings.Repeat("0", s.model.PutBytes) //nolint:gosec // has to be repeatable
	s.pmi = exchange{waiting: map[conduct.Ticket]*host{}, last: 1, decoders: make(servers, max(s.model.Cores/2, 1))}
	for _, p := range s.state.Jobs[theJob].Pods {
		puts := make(map[string]string, len(p.Ranks))
		for _, r := range p.Ranks {
			puts[fmt.Sprint("-allgather-shm-1-", r)] = (fmt.Sprintf("%016X%016X%08X", rnd.Uint64(), rnd.Uint64(), rnd.Uint32()) + alike)[:len(alike)]
		}
		s.pmi.puts = append(s.pmi.puts, puts)
		s.arrive(p.Index, pmi.Barrier{Seq: 1, Puts: puts})
	}
}

// resumePMI does what the PMI server of a pod wants after a recovery.
func (s *sim) resumePMI(p job.PodIndex) {
	if s.pmi.puts == nil {
		return
	}
	_, acts := pmi.Step(pmi.State{Done: 1, History: s.pmi.puts[p : p+1]}, pmi.OnRestore{})
	for _, act := range acts {
		if a, ok := act.(pmi.DoBarrier); ok {
			s.arrive(p, a.Barrier)
		}
	}
}

func (s *sim) arrive(p job.PodIndex, b pmi.Barrier) {
	j := s.state.Jobs[theJob]
	from := s.hosts[j.Pods[p].Node]
	f := podapi.Barrier{Header: podapi.Header{Job: theJob, Incarnation: j.Incarnation}, Pod: p, Seq: b.Seq, Puts: b.Puts, Again: b.Again}
	s.open++
	s.sendArrival(from, size(f), func() {
		s.pmi.last++
		s.pmi.waiting[s.pmi.last] = from
		s.step(conduct.Barrier{Ticket: s.pmi.last, Barrier: f})
	})
}

// sendArrival is send to the leader, which decodes only a few arrivals at a time.
func (s *sim) sendArrival(from *host, bytes int, then func()) {
	message, coding := duration(s.model.MessageUS, time.Microsecond), s.coding(bytes)
	decode := func() { s.at(s.pmi.decoders.take(s.now, coding)-coding, func() { s.compute(s.leader, coding, then) }) }
	s.count(from, s.leader, bytes)
	s.compute(from, message+coding, func() {
		s.carry(from, s.leader, bytes+envelope, func() { s.compute(s.leader, message, decode) })
	})
}

// meet answers arrivals as lamd/leader/lead does: for many, the data go through the tree first.
func (s *sim) meet(a conduct.BarrierAnswer) {
	answer := func(bytes int) {
		for _, t := range a.Tickets {
			s.send(s.leader, s.pmi.waiting[t], bytes+answerBytes, func() { s.open-- })
			delete(s.pmi.waiting, t)
		}
	}
	if a.Answered <= tree.Arity || len(a.Reply.Puts) == 0 {
		answer(size(a.Reply))
		return
	}
	var x nodeapi.Exchange
	timed(&s.busy, func() { x, _ = nodeapi.NewExchange("1.1", a.Reply) }) // strings can always be encoded
	if size(x) > nodeapi.MaxBody {
		s.late(Exchange)
	}
	pods, whole := s.state.Jobs[theJob].Pods, len(a.Reply.Puts)*s.model.PutBytes
	var asks []ask
	for _, p := range pods {
		asks = append(asks, ask{kind: Exchange, node: p.Node, limit: x.Timeout(), whole: whole, body: func() any { return x }})
	}
	asks[len(asks)-1].then = func() { answer(0) }
	s.compute(s.leader, s.coding(whole), func() { s.relay(asks) })
}
