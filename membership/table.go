package membership

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/lampause/lampause/job"
)

// table weighs evidence. It is pure: the caller passes the time (since an
// arbitrary start, never decreasing) with every input and takes the outcome with
// drain. Not safe for concurrent use; the Cluster's loop owns it.
type table struct {
	tun   Tuning
	self  job.NodeID
	peers map[job.NodeID]*peer // the newest boot of every node, also of dead ones

	// watched has every row that is not calm, by node name. Ticks and verdicts look at these alone, so that
	// their cost does not grow with the cluster.
	watched []*peer

	lastTick time.Duration
	stallEnd time.Duration // end of the newest stall, here or of the network: probes sent before prove nothing
	alone    time.Duration // the last time when most others were unreachable or considered dead
	dueSince time.Duration // when the oldest waiting verdict became due; 0 = none waits

	out wishes
}

// wishes are the actions that the table asks for.
type wishes struct {
	events []Event
	probes []target // members to be probed now
	rejoin []target // members considered dead, to exchange state with now
	words  []word   // to be spread
}

// target names a member for a probe or a dial.
type target struct {
	node job.NodeID
	boot job.Boot
	addr netip.AddrPort
	sent time.Duration // when it was asked for
}

// peer is one row. The doubt fields mean something only while doubt is set.
type peer struct {
	meta   Meta
	addr   netip.AddrPort
	state  Kind
	source Source // of state

	doubt    bool          // accused, being examined
	doubtAt  time.Duration // first evidence
	accuser  Source        // first source other than gossip and probe, else the first
	gossip   bool          // memberlist considers it dead
	operator bool          // an operator declared it dead; only a newer boot refutes that
	again    bool          // was considered dead before this doubt; see reconsider

	fails     int           // probes in a row without an answer, since doubtAt
	firstFail time.Duration // when the first of them failed
	lastFail  time.Duration // when the newest of them failed
	hostUp    bool          // the newest failure was a refused or accepted dial
	hangs     bool          // ... and its port accepted the connection
	probing   bool          // a probe is under way
	nextProbe time.Duration

	seconds  map[job.NodeID]time.Duration // others that cannot reach it either, and when they said so
	nextTell time.Duration                // when to tell the others again that we cannot

	rejoinAt    time.Duration // next exchange of state with a member considered dead
	rejoinPause time.Duration
}

// calm reports whether p is alive and nothing is to be done about it.
func (p *peer) calm() bool { return p.state == Alive && !p.doubt && !p.probing }

// watch is called after a change that may have ended the calm of p.
func (t *table) watch(p *peer) {
	i, found := slices.BinarySearchFunc(t.watched, p, func(a, b *peer) int { return cmp.Compare(a.meta.Node, b.meta.Node) })
	if !found && !p.calm() {
		t.watched = slices.Insert(t.watched, i, p)
	}
}

// others counts the rows of other nodes that pass; all calm ones must.
func (t *table) others(pass func(*peer) bool) int {
	n := len(t.peers)
	if t.peers[t.self] != nil {
		n--
	}
	return n - t.count(func(p *peer) bool { return !pass(p) })
}

// count counts the rows of other nodes that pass; no calm one may.
func (t *table) count(pass func(*peer) bool) (n int) {
	for _, p := range t.watched {
		if p.meta.Node != t.self && pass(p) {
			n++
		}
	}
	return n
}

// reach is the outcome of a probe.
type reach int

// The outcomes, see the package comment.
const (
	reachAck reach = iota
	reachRefused
	reachAccepted
	reachNone
	reachUnknown // this process was too slow to tell
)

// rejoinLiving is the pause between two exchanges of state with a living member that memberlist considers
// dead.
const rejoinLiving = time.Second

// A member that cannot reach another one reports this every tellEvery. A report is valid for tellLasts.
const (
	tellEvery = 400 * time.Millisecond
	tellLasts = time.Second
	passOn    = 3 // how many such reports about one member are forwarded
)

func newTable(self job.NodeID, tun Tuning) *table {
	return &table{tun: tun, self: self, peers: make(map[job.NodeID]*peer)}
}

// drain reaches the verdicts that are due and returns what happened since the last call. Inputs alone decide
// nothing: after a stall of this process the caller passes all inputs, then calls tick, and only then drain.
func (t *table) drain(now time.Duration) wishes {
	t.settle(now)
	t.watched = slices.DeleteFunc(t.watched, (*peer).calm)
	out := t.out
	t.out = wishes{}
	return out
}

// members lists all rows by node name; origin is the zero of the table's clock.
func (t *table) members(origin time.Time) []Member {
	out := make([]Member, 0, len(t.peers))
	for _, p := range t.sorted() {
		m := Member{Meta: p.meta, State: p.state, Source: p.source}
		if p.state == Suspect || p.state == Dead {
			m.Accused = origin.Add(p.doubtAt)
			m.Alone = p.state == Dead && t.alone >= p.doubtAt
		}
		out = append(out, m)
	}
	return out
}

// sorted lists the rows by node name, so that outcomes do not depend on the
// order of a map.
func (t *table) sorted() []*peer {
	rows := make([]*peer, 0, len(t.peers))
	for _, p := range t.peers {
		rows = append(rows, p)
	}
	slices.SortFunc(rows, func(a, b *peer) int {
		switch {
		case a.meta.Node < b.meta.Node:
			return -1
		case a.meta.Node > b.meta.Node:
			return 1
		}
		return 0
	})
	return rows
}

// living lists the other members against which there is no evidence.
func (t *table) living() []target {
	var out []target
	for n, p := range t.peers {
		if n != t.self && p.state == Alive && !p.doubt {
			out = append(out, target{node: n, boot: p.meta.Boot, addr: p.addr})
		}
	}
	return out
}

// find returns the row of a boot; boot 0 means the current one.
func (t *table) find(n job.NodeID, b job.Boot) *peer {
	p := t.peers[n]
	if p == nil || (b != 0 && p.meta.Boot != b) {
		return nil
	}
	return p
}

// seen handles a member that gossip considers alive: a join, an update of its meta, or a refutation. A newer
// boot proves the older one dead; an older boot is stale and is ignored.
func (t *table) seen(now time.Duration, m Meta, addr netip.AddrPort) {
	p := t.peers[m.Node]
	switch {
	case p == nil:
		p = &peer{meta: m, addr: addr}
		t.peers[m.Node] = p
		t.enter(now, p, Alive, SourceGossip)
		return
	case m.Boot < p.meta.Boot:
		return
	case m.Boot > p.meta.Boot:
		if p.state == Alive || p.state == Suspect {
			t.enter(now, p, Dead, SourceBoot)
		}
		*p = peer{meta: m, addr: addr}
		t.enter(now, p, Alive, SourceBoot)
		return
	}
	newer := m.Session > p.meta.Session
	if m.Session >= p.meta.Session {
		p.meta, p.addr = m, addr
	}
	if p.operator {
		return
	}
	p.gossip = false
	t.clear(now, p, SourceGossip, newer)
}

// leaving records that a member has announced its departure.
func (t *table) leaving(n job.NodeID, b job.Boot) {
	if p := t.find(n, b); p != nil {
		p.meta.Leaving = true
	}
}

// gone takes memberlist's verdict on a member: left on purpose, or dead.
func (t *table) gone(now time.Duration, n job.NodeID, b job.Boot, leaving bool) {
	p := t.find(n, b)
	if p == nil || p.state == Left {
		return
	}
	if leaving || p.meta.Leaving {
		p.doubt = false
		t.enter(now, p, Left, SourceGossip)
		return
	}
	p.gossip = true
	t.accuse(now, p, SourceGossip)
}

// report handles evidence from the daemon.
func (t *table) report(now time.Duration, e Evidence) {
	p := t.find(e.Node, e.Boot)
	if p == nil || e.Node == t.self || p.state == Left {
		return
	}
	if e.Source == SourceOperator {
		p.operator = true // even if it is dead already: this boot must not come back
	}
	t.accuse(now, p, e.Source)
}

// told handles another member's report that it cannot reach a third one. The first few such reports are
// forwarded, so that they reach all members.
func (t *table) told(now time.Duration, w word) {
	p, from := t.find(w.Node, w.Boot), t.peers[w.From]
	switch {
	case p == nil || from == nil || w.From == w.Node || w.Node == t.self || w.From == t.self:
		return
	case from.state != Alive || p.state == Dead || p.state == Left:
		return
	}
	t.accuse(now, p, SourceGossip)
	if p.seconds == nil {
		p.seconds = make(map[job.NodeID]time.Duration)
	}
	if _, known := p.seconds[w.From]; !known && len(p.seconds) < passOn {
		t.out.words = append(t.out.words, w)
	}
	p.seconds[w.From] = now
}

// reconsider withdraws the verdict on a member and examines the member again.
func (t *table) reconsider(now time.Duration, n job.NodeID, b job.Boot) {
	p := t.find(n, b)
	if p == nil || p.state != Dead || p.operator {
		return
	}
	t.accuseAnew(now, p, p.accuser)
	p.again = true
	t.enter(now, p, Suspect, p.source)
}

// unreachable treats a failed ping or dial of memberlist as an accusation.
func (t *table) unreachable(now time.Duration, n job.NodeID, b job.Boot) {
	if p := t.find(n, b); p != nil && n != t.self && p.state != Dead && p.state != Left {
		t.accuse(now, p, SourceProbe)
	}
}

// acked takes a ping that memberlist completed by itself: proof of life.
func (t *table) acked(now time.Duration, n job.NodeID, b job.Boot) {
	p := t.find(n, b)
	if p != nil && !p.operator && p.state != Left && (p.doubt || p.state != Alive) {
		t.clear(now, p, SourceProbe, false)
	}
}

// probed takes the outcome of a probe that drain asked for.
func (t *table) probed(now time.Duration, g target, r reach) {
	p := t.find(g.node, g.boot)
	if p == nil || p.operator || p.state == Left {
		return
	}
	p.probing = false
	if r == reachAck {
		if p.gossip && now >= p.rejoinAt { // it does not know that gossip considers it dead
			t.out.rejoin = append(t.out.rejoin, g)
			p.rejoinAt = now + rejoinLiving
		}
		t.clear(now, p, SourceProbe, false)
		return
	}
	if !p.doubt {
		return
	}
	if g.sent < t.stallEnd || r == reachUnknown {
		p.nextProbe = now
		return
	}
	if p.fails == 0 {
		p.firstFail = now
	}
	p.fails++
	p.lastFail = now
	p.hostUp = r == reachRefused || r == reachAccepted
	p.nextProbe = now + t.tun.ProbeEvery
	if p.hangs = r == reachAccepted; p.hangs && t.tun.HangGrace > 0 {
		p.nextProbe += (now - p.firstFail) / 2 // with a full backlog its port would seem unreachable
	}
	if p.state == Alive {
		t.enter(now, p, Suspect, p.accuser)
	}
	if !p.hostUp && now >= p.nextTell {
		t.out.words = append(t.out.words, word{t.self, g.node, g.boot})
		p.nextTell = now + tellEvery
	}
}

// due returns when tick next has work to do; ok is false if it has none before another input. The table then
// does not mistake a gap longer than tickEvery for a stall.
func (t *table) due(now time.Duration) (at time.Duration, ok bool) {
	for _, p := range t.watched {
		switch {
		case p.doubt || p.probing || p.state == Dead && now-p.doubtAt <= longAgo:
			if t.lastTick == 0 {
				t.lastTick = now
			}
			return t.lastTick + tickEvery, true
		case p.state == Dead && !p.operator && (!ok || p.rejoinAt < at):
			at, ok = p.rejoinAt, true
		}
	}
	t.lastTick = 0
	return at, ok
}

// late reports whether the tick is overdue by more than a stall.
func (t *table) late(now time.Duration) bool {
	return t.lastTick != 0 && now-t.lastTick > t.tun.StallGap
}

// tick lets time pass: every tickEvery, or later when this process was not
// scheduled, which the table notices.
func (t *table) tick(now time.Duration) {
	gap := now - t.lastTick
	stalled := t.late(now)
	t.lastTick = now
	if stalled {
		t.stallEnd = now
	}
	for _, p := range t.watched {
		if p.doubt && stalled {
			p.fails = 0
			p.doubtAt += gap
			p.nextProbe = now
		}
		if p.doubt && !p.probing && now >= p.nextProbe && p.state != Dead && !p.operator {
			t.probe(now, p)
		}
		if p.state == Dead && !p.operator && now >= p.rejoinAt {
			t.out.rejoin = append(t.out.rejoin, target{p.meta.Node, p.meta.Boot, p.addr, now})
			p.rejoinPause = min(2*p.rejoinPause, 16*t.tun.RejoinEvery)
			p.rejoinAt = now + p.rejoinPause
		}
	}
}

// accuse puts p in doubt and has it probed at once.
func (t *table) accuse(now time.Duration, p *peer, s Source) {
	if p.state == Dead || p.state == Left {
		return
	}
	if !p.doubt {
		t.accuseAnew(now, p, s)
		return
	}
	if weak(p.accuser) && !weak(s) {
		p.accuser = s
	}
}

// accuseAnew puts p in doubt, whatever was known of it.
func (t *table) accuseAnew(now time.Duration, p *peer, s Source) {
	p.doubt, p.doubtAt, p.accuser, p.again = true, now, s, false
	t.watch(p)
	p.fails, p.hostUp, p.seconds, p.nextTell = 0, false, nil, 0
	if !p.probing && !p.operator {
		t.probe(now, p)
	}
}

// weak reports whether s is a slow source: an accusation by gossip or a probe needs
// more proof than one that the daemon brings.
func weak(s Source) bool { return s == SourceGossip || s == SourceProbe }

// clear ends the doubt about p; newer marks a lamd that came back with a newer
// session, which is an event even when p was not in doubt.
func (t *table) clear(now time.Duration, p *peer, s Source, newer bool) {
	if p.doubt && p.fails > 0 && t.isolated() {
		t.forgive(now)
	}
	p.doubt = p.gossip // keep probing until memberlist considers it alive, too
	t.watch(p)
	p.doubtAt = now
	p.fails, p.hostUp, p.seconds, p.nextTell = 0, false, nil, 0
	p.nextProbe = now + t.tun.ProbeEvery
	if p.state != Alive || newer {
		t.enter(now, p, Alive, s)
	}
}

// forgive voids all failures so far: they were counted while most others could not be
// reached, and now the first of them is back.
func (t *table) forgive(now time.Duration) {
	t.stallEnd = now
	for _, p := range t.watched {
		if p.doubt && !p.operator {
			p.fails, p.nextProbe = 0, now
		}
	}
}

// probe asks the driver to probe p.
func (t *table) probe(now time.Duration, p *peer) {
	p.probing = true
	t.out.probes = append(t.out.probes, target{p.meta.Node, p.meta.Boot, p.addr, now})
}

// enter changes the state of p and adds the event.
func (t *table) enter(now time.Duration, p *peer, k Kind, s Source) {
	p.state, p.source = k, s
	t.watch(p)
	ev := Event{
		Kind: k, Node: p.meta.Node, Boot: p.meta.Boot, Session: p.meta.Session,
		Addr: p.addr, Meta: p.meta, Source: s,
	}
	switch k {
	case Suspect:
		ev.Doubt = now - p.doubtAt
	case Dead:
		if !p.doubt {
			p.doubtAt = now
		}
		ev.Doubt, ev.Refuses = now-p.doubtAt, p.hostUp && !p.hangs
		p.doubt = false
		p.rejoinPause = t.tun.RejoinEvery
		p.rejoinAt = now + p.rejoinPause
	}
	t.out.events = append(t.out.events, ev)
}
