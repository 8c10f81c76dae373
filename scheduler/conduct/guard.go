package conduct

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/scheduler"
)

// guard watches the nodes: it batches verdicts into one DeclareDead, keeps
// the times of leases, and knows when a dead node is fenced.
//
// The fence: a lease that this leader grants at t lets ranks compute until t+Lease at most, since the
// supervisor counts from its request. A former leader granted no lease that was requested after this term
// began, because a majority confirms the leader between request and grant. The voters soon report how long
// before the term the last such request was (Former). Replacement pods are released only with a lease that
// they requested. The pods of a new job run from the start of their supervisor; that lease counts as granted
// when the start is answered. So a boot of a node is fenced at
//
//	max(last lease of former leaders, last grant) + Lease + LeaseMargin
//
// or at once on certain evidence: its processes were killed, or the node came back
// with a higher boot, which it does only after it killed them.
type guard struct {
	l       *Leader
	scope   *scope
	doubts  map[scheduler.NodeRef]*doubt
	former  time.Duration                       // no lease of a former leader was requested after this
	grants  map[scheduler.NodeRef]time.Duration // last renewal
	certain map[scheduler.NodeRef]bool
	heard   map[scheduler.NodeRef]time.Duration // per node with pods: its last request for renewal, or when it got pods
	silent  *deadline                           // no node in heard times out before this; nil = to be recomputed
	leases  bool                                // some node renews leases, so all are expected to
	away    time.Duration                       // verdicts are held until then, because most nodes vanished together
	awayMax time.Duration                       // ... at the latest
	settle  time.Duration                       // when the verdicts so far are put into the log; 0 = none
	latest  time.Duration                       // ... at the latest
	asking  bool
	outage  outage
	wake    []time.Duration // when the fences that recoveries wait for are reached
}

// doubt is the suspicion or evidence against a node.
type doubt struct {
	source  string
	since   time.Duration
	ageMS   float64 // age of the last sign of life at the time since
	verdict bool    // evidence, not only suspicion
	silent  bool    // ... and the only evidence is that it requests no lease
	final   bool    // ... and it will not answer again
}

func newGuard(l *Leader) *guard {
	return &guard{
		l: l, outage: outage{l: l}, former: l.start, scope: &scope{}, doubts: map[scheduler.NodeRef]*doubt{},
		grants: map[scheduler.NodeRef]time.Duration{}, certain: map[scheduler.NodeRef]bool{},
		heard: map[scheduler.NodeRef]time.Duration{},
	}
}

func (g *guard) suspect(ev Suspect) {
	if g.l.st.IsAlive(ev.Node) && g.doubts[ev.Node] == nil {
		g.doubts[ev.Node] = &doubt{source: ev.Source, since: g.l.now, ageMS: ev.AgeMS}
	}
}

// backAfter is how long the other nodes get to return, once one of those that vanished together is back.
const backAfter = 5 * time.Second

// cleared drops the doubt about a node, unless its death is certain.
func (g *guard) cleared(ref scheduler.NodeRef) {
	if g.certain[ref] || g.doubts[ref] == nil {
		return
	}
	delete(g.doubts, ref)
	g.silent = nil
	g.back()
}

// back records the return of a node that may have vanished with others.
func (g *guard) back() {
	if g.l.now < g.away {
		g.away = min(g.awayMax, g.l.now+backAfter)
	}
}

func (g *guard) evidence(ev Evidence) {
	if ev.Certain {
		g.certain[ev.Node] = true
		g.wakeAt(g.l.now)
	}
	if !g.l.st.IsAlive(ev.Node) {
		return
	}
	d := g.doubts[ev.Node]
	if d == nil {
		d = &doubt{source: ev.Source, since: g.l.now, ageMS: ev.AgeMS}
		g.doubts[ev.Node] = d
	}
	d.verdict, d.silent, d.final = true, false, d.final || ev.Final || ev.Certain
	if g.settle == 0 {
		g.settle = g.l.now + g.l.cfg.Settle
		g.latest = g.l.now + 5*g.l.cfg.Settle
	}
}

// committed forgets doubts about boots that have ended, and learns which nodes have pods.
func (g *guard) committed() {
	g.silent = nil
	busy := map[scheduler.NodeRef]bool{}
	for _, j := range g.l.st.Jobs {
		if j.State.Final() {
			continue
		}
		for _, p := range j.Pods {
			ref := scheduler.NodeRef{Node: p.Node, Boot: p.Boot}
			busy[ref] = true
			if _, ok := g.heard[ref]; !ok {
				g.heard[ref] = g.l.now
			}
		}
	}
	for ref := range g.heard {
		if !busy[ref] || !g.l.st.IsAlive(ref) {
			delete(g.heard, ref)
		}
	}
	for ref := range g.doubts {
		if !g.l.st.IsAlive(ref) {
			delete(g.doubts, ref)
			if g.l.st.Nodes[ref.Node].State == scheduler.Alive { // with a later boot
				g.back()
			}
		}
	}
	for ref := range g.grants {
		if n, ok := g.l.st.Nodes[ref.Node]; !ok || n.Boot > ref.Boot+1 {
			delete(g.grants, ref)
			delete(g.certain, ref)
		}
	}
}

func (g *guard) tick() {
	g.wake = slices.DeleteFunc(g.wake, func(t time.Duration) bool { return t <= g.l.now })
	g.tickSilence()
	if g.settle == 0 || g.settle > g.l.now || g.asking {
		return
	}
	// Wait a moment for other nodes under suspicion: a rack is one recovery.
	for _, d := range g.doubts {
		if !d.verdict && g.l.now < g.latest {
			g.settle = min(g.latest, g.l.now+g.l.cfg.Settle)
			return
		}
	}
	g.settle = 0
	c := &scheduler.DeclareDead{}
	accused := slices.DeleteFunc(sortedRefs(g.doubts), func(ref scheduler.NodeRef) bool { return !g.doubts[ref].verdict })
	if c.Nodes = g.outage.withhold(accused, g.doubts); len(accused) == 0 {
		return
	}
	if c.Nodes = g.believed(c.Nodes); len(c.Nodes) == 0 {
		g.settle = g.l.now + g.l.cfg.Retry
		return
	}
	first := g.doubts[slices.MinFunc(c.Nodes, func(a, b scheduler.NodeRef) int { return cmp.Compare(g.doubts[a].since, g.doubts[b].since) })]
	c.Source = first.source
	c.DetectMS = first.ageMS + ms(g.l.now-first.since)
	g.asking = true
	g.l.propose(g.scope, scheduler.Command{DeclareDead: c}, func(Done) {
		g.asking = false
		for ref, d := range g.doubts {
			if d.verdict && g.l.st.IsAlive(ref) { // the verdict came meanwhile, or was refused
				g.settle = g.l.now + g.l.cfg.Settle
				g.latest = g.settle
			}
		}
	})
}

// believed returns those nodes with a verdict that may be declared dead now. Two nodes may well die at once.
// But when most of a larger cluster vanishes, a network outage is more likely, and the nodes could not all be
// replaced anyway. Each then gets Config.Outage to come back, and stragglers get backAfter longer than the
// others.
func (g *guard) believed(nodes []scheduler.NodeRef) []scheduler.NodeRef {
	over := func(ref scheduler.NodeRef) time.Duration { return g.doubts[ref].since + g.l.cfg.Outage }
	var vanished int
	var newest time.Duration
	for _, ref := range nodes {
		if !g.doubts[ref].final {
			vanished, newest = vanished+1, max(newest, over(ref))
		}
	}
	if vanished > 2 && 2*vanished > len(g.l.st.AliveNodes()) {
		g.away, g.awayMax = newest, newest
	}
	if g.l.now >= g.away {
		return nodes
	}
	return slices.DeleteFunc(nodes, func(ref scheduler.NodeRef) bool { return !g.doubts[ref].final && g.l.now < over(ref) })
}

// tickSilence treats a node with pods as dead when it has requested no lease for Config.Silence, in case
// gossip does not notice. Its ranks are stopped by then.
func (g *guard) tickSilence() {
	if d := g.firstSilent(); !d.set || d.at > g.l.now {
		return
	}
	g.silent = nil
	for ref, at := range g.heard {
		if d := g.doubts[ref]; at+g.l.cfg.Silence <= g.l.now && (d == nil || !d.verdict) {
			g.evidence(Evidence{Node: ref, Source: "no lease asked for", AgeMS: ms(g.l.now - at)})
			g.doubts[ref].silent = true
		}
	}
}

// firstSilent returns a time before which tickSilence has nothing to do. The value stays cached across lease
// renewals, which can only postpone it and come five times a second from each node.
func (g *guard) firstSilent() deadline {
	if !g.leases {
		return deadline{}
	}
	if g.silent == nil {
		g.silent = &deadline{}
		for ref, at := range g.heard {
			if b := g.doubts[ref]; b == nil || !b.verdict {
				g.silent.by(at + g.l.cfg.Silence)
			}
		}
	}
	return *g.silent
}

func (g *guard) next(d *deadline) {
	if first := g.firstSilent(); first.set {
		d.by(first.at)
	}
	if g.settle != 0 && !g.asking {
		d.by(g.settle)
	}
	for _, t := range g.wake {
		d.by(t)
	}
}

// renew grants a lease, unless the node is dead or about to be declared so, or another is waited for.
func (g *guard) renew(ref scheduler.NodeRef) bool {
	if !g.l.st.IsAlive(ref) {
		return false
	}
	g.leases = true
	if _, ok := g.heard[ref]; ok {
		g.heard[ref] = g.l.now
	}
	if d := g.doubts[ref]; d != nil && d.silent && !g.asking {
		g.cleared(ref)
	} else if d != nil && d.verdict {
		return false
	}
	if g.outage.active {
		return false
	}
	g.grants[ref] = g.l.now
	return true
}

// started records the lease that a supervisor has from its start, requested or not: a spare that just took
// over may never have renewed one.
func (g *guard) started(ref scheduler.NodeRef) { g.grants[ref] = g.l.now }

// heardSince reports whether a node with pods has requested its leases since t. It is true when no node
// requests leases.
func (g *guard) heardSince(ref scheduler.NodeRef, t time.Duration) bool {
	at, ok := g.heard[ref]
	return !g.leases || !ok || at >= t
}

// suspected reports whether there is a doubt about a node.
func (g *guard) suspected(ref scheduler.NodeRef) bool { return g.doubts[ref] != nil }

// fenced reports whether no rank of that boot of a node can compute any more. If a lease still has to expire,
// it asks for a Tick at that time.
func (g *guard) fenced(ref scheduler.NodeRef) bool {
	if g.l.st.IsAlive(ref) {
		return false
	}
	if n, ok := g.l.st.Nodes[ref.Node]; ok && n.Boot > ref.Boot || g.certain[ref] {
		return true
	}
	at := g.over(max(g.former, g.grants[ref]))
	if at <= g.l.now {
		return true
	}
	g.wakeAt(at)
	return false
}

// over returns when a lease requested at the given time has certainly expired.
func (g *guard) over(asked time.Duration) time.Duration {
	return asked + g.l.cfg.Lease + g.l.cfg.LeaseMargin
}

func (g *guard) wakeAt(at time.Duration) {
	if !slices.Contains(g.wake, at) {
		g.wake = append(g.wake, at)
	}
}

func sortedRefs(m map[scheduler.NodeRef]*doubt) []scheduler.NodeRef {
	return slices.SortedFunc(maps.Keys(m), func(a, b scheduler.NodeRef) int { return strings.Compare(string(a.Node), string(b.Node)) })
}

// ms is a duration in milliseconds.
func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
