package membership

import "time"

// backAfter is how long the remaining members may take to become reachable after an outage, once most are:
// the kernel waits seconds before it retries a neighbour that did not answer.
const backAfter = 5 * time.Second

// longAgo is the age after which a verdict says nothing about the state of the network.
const longAgo = time.Minute

// verdict says whether the evidence against p suffices, and which source
// decided. returning says that an outage was over less than backAfter ago.
func (t *table) verdict(now time.Duration, p *peer, isolated, returning bool) (Source, bool) {
	switch {
	case !p.doubt || p.state == Dead || p.state == Left:
		return "", false
	case p.operator:
		return SourceOperator, true
	case p.fails == 0:
		return "", false // it answered since, or was not asked yet
	case returning, isolated && now-p.doubtAt < t.tun.IsolationHold:
		return "", false
	case p.hostUp:
		// lamd restarts or hangs on a host that answers.
		return p.decider(), p.gossip && now-p.doubtAt >= t.tun.RestartGrace && (!p.hangs || now-p.doubtAt >= t.tun.HangGrace)
	case p.gossip:
		return p.decider(), p.fails >= 2
	case p.again || !weak(p.accuser) || t.seconded(now, p):
		return p.decider(), p.fails >= 2 && p.lastFail-p.firstFail >= t.tun.ConfirmSpan
	}
	return SourceProbe, p.fails >= 3 && p.lastFail-p.firstFail >= t.tun.LocalAfter
}

// seconded reports whether enough other members cannot reach p either: two, or one if there is only one.
func (t *table) seconded(now time.Duration, p *peer) bool {
	witnesses, n := t.others(func(w *peer) bool { return w != p && w.state == Alive }), 0
	for name, at := range p.seconds {
		if w := t.peers[name]; name != t.self && w != p && w.state == Alive && now-at <= tellLasts {
			n++
		}
	}
	return n > 0 && n >= min(2, witnesses)
}

// decider is the source to name when others agree with the accuser.
func (p *peer) decider() Source {
	if weak(p.accuser) {
		return SourceGossip
	}
	return p.accuser
}

// unreached reports whether not even the host of p has answered our probes.
func (p *peer) unreached() bool { return p.doubt && p.fails > 0 && !p.hostUp }

// isolated reports whether more than half of the other members cannot be
// reached from here. With one other member there is nobody to compare with.
func (t *table) isolated() bool {
	present := func(p *peer) bool { return p.state != Dead && p.state != Left }
	others, lost := t.others(present), t.count(func(p *peer) bool { return present(p) && p.unreached() })
	return others > 1 && 2*lost > others
}

// mostAway reports whether more than half of the other members are unreachable or considered dead. Unlike
// isolated, it counts verdicts reached during the outage, but not those older than longAgo.
func (t *table) mostAway(now time.Duration) bool {
	counts := func(p *peer) bool { return p.state != Left && (p.state != Dead || now-p.doubtAt <= longAgo) }
	others, away := t.others(counts), t.count(func(p *peer) bool { return counts(p) && (p.state == Dead || p.unreached()) })
	return 2*away > others
}

// settle issues the verdicts that are due, in one batch. It waits up to BatchWindow
// for suspects that are still undecided, since nodes that die together are recovered
// together.
func (t *table) settle(now time.Duration) {
	isolated, away := t.isolated(), t.mostAway(now)
	if away {
		t.alone = now
	}
	returning := !away && t.alone > 0 && now-t.alone < backAfter
	var due []*peer
	var sources []Source
	undecided := false
	for _, p := range t.watched {
		s, ok := t.verdict(now, p, isolated, returning)
		switch {
		case ok:
			due = append(due, p)
			sources = append(sources, s)
		case p.unreached() && p.state == Suspect:
			undecided = true
		}
	}
	if len(due) == 0 {
		t.dueSince = 0
		return
	}
	if t.dueSince == 0 {
		t.dueSince = max(now, 1)
	}
	if undecided && now-t.dueSince < t.tun.BatchWindow {
		return
	}
	t.dueSince = 0
	first := len(t.out.events)
	for i, p := range due {
		t.enter(now, p, Dead, sources[i])
	}
	for i := first; i < len(t.out.events)-1; i++ {
		t.out.events[i].More = true
	}
}
