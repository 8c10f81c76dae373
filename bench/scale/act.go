package scale

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/lamd/peer/treeload"
	"github.com/lampause/lampause/membership/tree"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// ask is a request of the conductor to a node.
type ask struct {
	kind   string
	ref    conduct.Ref // 0: nobody waits for the answer
	node   job.NodeID
	limit  time.Duration
	direct bool   // never through the tree
	work   string // in Model.Work
	body   func() any
	whole  int // bytes of JSON that the node has to unpack from the tree, if they are more than it got
	listed int // pods in its address book
	reply  *podapi.PhaseReply
	pulled []podapi.Barrier  // in place of reply
	first  func(then func()) // precedes the work on the node; may be nil
	ends   func()            // follows the work on the node; may be nil
	then   func()            // follows the answer; may be nil
}

// askOf says what an action asks of a node. Ops that are in no bill cost as much as the emptiest
// one that is; to kill no pod and to drop images costs a node nothing.
func (s *sim) askOf(act conduct.Action) ask {
	const least = string(podapi.OpCaptureRecv)
	itself := func() any { return act }
	switch a := act.(type) {
	case conduct.Call:
		op := string(a.Request.Op)
		q := ask{listed: len(a.Request.Book), kind: op, ref: a.Ref, node: a.Node, limit: a.Timeout, work: op, body: func() any { return a.Request }, reply: &podapi.PhaseReply{}}
		switch a.Request.Op {
		case podapi.OpCaptureRecv:
			if q.reply.Sum = s.sumOf(a.Pod); q.reply.Sum != 0 {
				summing := duration(float64(s.result.Ends)*s.model.Pairing.SumNS, time.Nanosecond)
				q.first = func(then func()) { s.compute(s.hosts[a.Node], summing, then) }
			}
		case podapi.OpPair:
			q.work, q.first = least, func(then func()) { s.pairWithNeighbours(a.Pod, then) }
		case podapi.OpWrite:
			q.direct, q.reply.Written = true, written(a)
		case podapi.OpStop:
			q.reply.BookSum = s.bookSum(a.Request.Lost)
		case podapi.OpRelease:
			q.ends = func() { s.resumePMI(a.Pod) }
		case podapi.OpCommit, podapi.OpAbandon, podapi.OpLoad:
			q.work = least
		}
		return q
	case conduct.StartPod:
		if !a.Spec.Restore {
			s.book = a.Spec.Book
		}
		return ask{listed: len(a.Spec.Book), whole: s.specBytes(a.Spec), kind: workStart, ref: a.Ref, node: a.Node, limit: a.Timeout, work: workStart, body: func() any { return a.Spec }}
	case conduct.KillPod:
		return ask{kind: "kill", ref: a.Ref, node: a.Node, limit: a.Timeout, body: itself}
	case conduct.Copy:
		q := ask{kind: workStage, ref: a.Ref, node: a.To, limit: a.Timeout, work: workStage, body: itself}
		if !a.Urgent {
			q.kind, q.work, q.direct = workReplica, workReplica, true
		}
		if !slices.Contains(a.From, a.To) {
			q.first = func(then func()) { s.carry(s.hosts[a.From[0]], s.hosts[a.To], s.model.ImageBytes, then) }
		}
		return q
	case conduct.Seal:
		q := ask{kind: "seal", ref: a.Ref, node: a.Node, limit: a.Timeout, work: workLog, body: func() any {
			return nodeapi.SealRequest{Commit: nodeapi.Briefly(a.Job, a.Epoch)}
		}}
		if nodeapi.KeepsRecord(a.Epoch, a.Pods) {
			q.kind, q.body = "record", func() any {
				record, _ := nodeapi.Sealed(a.Job, a.Epoch) // a job can always be encoded
				return nodeapi.SealRequest{Commit: record}
			}
		}
		return q
	case conduct.PullBarriers:
		return ask{kind: "pull", ref: a.Ref, node: a.Node, limit: a.Timeout, body: func() any { return struct{}{} }, pulled: []podapi.Barrier{{Pod: a.Pod, Seq: 1, Puts: s.pmi.puts[a.Pod]}}}
	case conduct.Drop:
		return ask{kind: "drop", node: a.Node, direct: true, body: itself}
	}
	return ask{}
}

// specBytes is about the size of each pod's spec.
func (s *sim) specBytes(spec podapi.PodSpec) int {
	if s.specSize == 0 {
		s.specSize = size(spec)
	}
	return s.specSize
}

// bookSum is what the survivors of the one loss say of the address book with which they were started.
func (s *sim) bookSum(lost []job.PodIndex) string {
	if s.sum == "" {
		s.sum = podapi.BookSum(s.book, lost)
	}
	return s.sum
}

// written describes an image at the same length as a pod with one small rank does.
func written(a conduct.Call) *job.Written {
	sum := strings.Repeat("0", 64)
	w := &job.Written{Dir: fmt.Sprintf("/var/lib/lam/%s/jobs/1/%d/pod%d", a.Node, a.Request.Epoch, a.Pod), Digest: sum, Files: map[string]job.File{}, Ranks: []job.Rank{job.Rank(a.Pod)}}
	for _, name := range []string{"manifest", "o1-1.pages", "o1-2.pages", "p1024-1.pages", "p1024-2.pages"} {
		w.Files[name] = job.File{Size: 40_000, SHA256: sum}
	}
	return w
}

// size is the length of v as JSON.
func size(v any) int {
	b, _ := json.Marshal(v) // all of these types travel as JSON
	return len(b)
}

// carryOut does what the conductor wants, as lamd/leader/lead would.
func (s *sim) carryOut(acts []conduct.Action) {
	groups := map[string][]ask{}
	for _, act := range acts {
		switch a := act.(type) {
		case conduct.Propose:
			s.propose(a.Ref, a.Command)
		case conduct.Answer:
			s.answer = &a
		case conduct.BarrierAnswer:
			s.meet(a)
		default:
			if q := s.askOf(a); q.kind != "" {
				groups[q.kind] = append(groups[q.kind], q)
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(groups)) {
		asks := groups[kind]
		if !asks[0].direct && (len(asks) > tree.Arity || asks[0].listed > tree.Arity) {
			s.relay(asks)
			continue
		}
		bytes := size(asks[0].body()) // the others differ by digits
		for _, q := range asks {
			done := s.begin(q)
			s.send(s.leader, s.hosts[q.node], bytes, func() {
				s.perform(q, func(reply int) { s.send(s.hosts[q.node], s.leader, reply, done) })
			})
		}
	}
}

// begin notes that a request is on its way, and returns what to call when its answer is back.
func (s *sim) begin(q ask) (done func()) {
	s.open++
	sent := s.now
	return func() {
		s.open--
		if q.limit > 0 && s.now-sent > q.limit {
			s.late(q.kind)
		}
		if q.ref != 0 {
			s.step(conduct.Done{Ref: q.ref, Reply: q.reply, Barriers: q.pulled})
		}
		if q.then != nil {
			q.then()
		}
	}
}

// late notes that requests of a kind take too long.
func (s *sim) late(kind string) {
	if !slices.Contains(s.result.Late, kind) {
		s.result.Late = append(s.result.Late, kind)
	}
}

// perform has a node do its part; then gets the size of the reply.
func (s *sim) perform(q ask, then func(reply int)) {
	h, begun := s.hosts[q.node], s.now
	work := func() {
		s.work(h, q.work, func() {
			if q.reply != nil && q.reply.Written != nil {
				q.reply.TimesMS = map[string]float64{"pod": millis(s.now - begun)}
			}
			if q.ends != nil {
				q.ends()
			}
			if q.pulled != nil {
				then(size(q.pulled))
			} else {
				then(size(q.reply))
			}
		})
	}
	if q.first == nil {
		work()
		return
	}
	q.first(work)
}

// answerBytes is about what lamd/peer/relay adds to each answer.
const answerBytes = 50

// trip is a message on its way through the tree.
type trip struct {
	children map[job.NodeID][]job.NodeID
	asks     map[job.NodeID]ask
	common   int // bytes in every message
	each     int // ... and for each node that it is for
}

// relay sends requests along the tree of their nodes. The conductor gets all answers at the end.
func (s *sim) relay(asks []ask) {
	t := trip{children: map[job.NodeID][]job.NodeID{}, asks: map[job.NodeID]ask{}}
	nodes := []job.NodeID{s.leader.id}
	var dones []func()
	var packed []nodeapi.Ask
	for _, q := range asks {
		t.asks[q.node], dones = q, append(dones, s.begin(q))
		packed = append(packed, nodeapi.Ask{Ref: uint64(q.ref), Node: q.node, Pod: job.PodID{Job: theJob}, Kind: nodeapi.Phase, Body: q.body()})
		if q.node != s.leader.id {
			nodes = append(nodes, q.node)
		}
	}
	timed(&s.busy, func() { t.common, t.each, _ = treeload.Weigh(packed) }) // all of these types travel as JSON
	slices.Sort(nodes[1:])
	shape, _ := tree.New(tree.View{Nodes: nodes}, s.leader.id) // the root is the first of them
	for _, n := range nodes {
		t.children[n] = shape.Children(n)
	}
	if asks[0].kind == string(podapi.OpCaptureRecv) {
		s.result.Depth = shape.Depth()
	}
	s.pass(t, s.leader, func(int) {
		for _, done := range dones {
			done()
		}
	})
}

// bytes is the size of the message that n gets.
func (t trip) bytes(n job.NodeID) int {
	sum := t.common + t.each
	for _, c := range t.children[n] {
		sum += t.bytes(c) - t.common
	}
	return sum
}

// pass has h pass a message on and do its own part; then gets the size of all answers. The relay
// decodes it once, encodes what is common once and the rest for each child, and decodes it and puts the
// request together for the node itself.
func (s *sim) pass(t trip, h *host, then func(reply int)) {
	gathered, got := 0, t.bytes(h.id)
	done := after(len(t.children[h.id])+1, func() { then(gathered) })
	gather := func(reply int) {
		gathered += reply
		done()
	}
	if children := t.children[h.id]; len(children) > 0 {
		s.compute(h, s.coding(got+t.common), func() {
			for _, c := range children {
				child, share := s.hosts[c], t.bytes(c)
				s.count(h, child, share)
				s.deliver(h, child, share-t.common, share, func() {
					s.pass(t, child, func(reply int) { s.send(child, h, reply, func() { gather(reply) }) })
				})
			}
		})
	}
	q, asked := t.asks[h.id]
	if !asked {
		done()
		return
	}
	s.compute(h, s.coding(got+max(t.common, q.whole)), func() { s.perform(q, func(reply int) { gather(reply + answerBytes) }) })
}

// followers is how many other nodes have the log at most: the voters.
const followers = 4

// propose puts a command into the log: it is encoded, reaches the other voters, becomes durable
// and is decoded. ref is 0 for a command that is not the conductor's.
func (s *sim) propose(ref conduct.Ref, c scheduler.Command) {
	s.open++
	bytes, voters := size(c), s.order[1:min(1+followers, len(s.order))]
	voters = slices.DeleteFunc(slices.Clone(voters), func(h *host) bool { return h.lost })
	s.traffic.Messages += 2 * len(voters)
	s.traffic.Bytes += bytes * len(voters)
	sent := after(len(voters), func() {
		s.work(s.leader, workLog, func() {
			s.open--
			s.apply(ref, c)
		})
	})
	s.compute(s.leader, 2*s.coding(bytes), func() {
		for _, v := range voters {
			s.carry(s.leader, v, bytes, func() { s.carry(v, s.leader, 0, sent) })
		}
	})
}
