package conduct

import (
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// Leader is the volatile half of a raft leader for one term: the guard of the
// nodes and a conductor for every job. See the package comment.
type Leader struct {
	cfg     Config
	term    uint64
	now     time.Duration
	start   time.Duration
	st      *scheduler.State
	open    []scheduler.Node   // st.OpenNodes
	openAt  map[job.NodeID]int // positions in open, counted from 1
	guard   *guard
	jobs    map[job.ID]*conductor
	ids     []job.ID // of jobs, ascending
	calls   map[Ref]*call
	alarms  alarms   // of calls
	atOnce  int      // see turnsAtOnce
	paced   []*scope // those with requests that wait for their turn
	lastRef Ref
	attempt uint64        // numbers checkpoints and recoveries of this term
	decided time.Duration // when the newest DeclareDead or Recover was proposed
	deaths  int           // of nodes in this term
	out     []Action
}

// attemptsPerTerm keeps the attempts of later terms above those of earlier
// ones: pods order requests by incarnation and attempt.
const attemptsPerTerm = 1_000_000

// NewLeader returns a Leader for a term. The first event must be Committed,
// with a state that holds every entry of earlier terms (after a raft barrier).
func NewLeader(cfg Config, term uint64, now time.Duration) *Leader {
	l := &Leader{cfg: cfg.withDefaults(), term: term, attempt: term * attemptsPerTerm, now: now, start: now, jobs: map[job.ID]*conductor{}, calls: map[Ref]*call{}}
	l.guard = newGuard(l)
	return l
}

// Step takes an event and returns what is to be done. Events before the first
// Committed are dropped.
func (l *Leader) Step(now time.Duration, ev Event) []Action {
	l.now = max(now, l.now)
	if c, ok := ev.(Committed); ok {
		l.committed(c.State)
	}
	if l.st == nil {
		return nil
	}
	switch ev := ev.(type) {
	case Done:
		l.complete(ev)
	case Suspect:
		l.guard.suspect(ev)
	case Cleared:
		l.guard.cleared(ev.Node)
	case Evidence:
		l.guard.evidence(ev)
	case Former:
		l.guard.former = min(l.guard.former, l.now-ev.Age)
	case Unsaved:
		if c := l.jobs[ev.Job]; c != nil {
			c.catchUp(ev)
		}
	case PodReport:
		if c := l.jobs[ev.Job]; c != nil {
			c.report(ev)
		}
	case PodGone:
		if c := l.jobs[ev.Job]; c != nil {
			c.podGone(ev, false)
		}
	case RollCall:
		for _, id := range l.ids {
			l.jobs[id].rollCall(ev)
		}
	case Advanced:
		if c := l.jobs[ev.Job]; c != nil {
			c.advanced(ev)
		}
	case Working:
		if c := l.jobs[ev.Job]; c != nil {
			c.headway.working(l.now, ev)
		}
	case Verb:
		l.verb(ev)
	case Barrier:
		l.barrier(ev)
	}
	l.tick()
	out := l.out
	l.out = nil
	return out
}

// tick runs whatever is due.
func (l *Leader) tick() {
	l.tickCalls()
	l.guard.tick()
	for _, id := range l.ids {
		if c := l.jobs[id]; c != nil {
			c.tick()
		}
	}
	l.tickTurns()
}

// Next returns when a Tick is due; ok is false when none is.
func (l *Leader) Next() (at time.Duration, ok bool) {
	var d deadline
	l.nextCall(&d)
	l.nextTurn(&d)
	l.guard.next(&d)
	for _, c := range l.jobs {
		c.next(&d)
	}
	return d.at, d.set
}

// deadline is the earliest of the times it was given.
type deadline struct {
	at  time.Duration
	set bool
}

func (d *deadline) by(at time.Duration) {
	if !d.set || at < d.at {
		d.at, d.set = at, true
	}
}

// committed takes over a newer state and lets every job look at it.
func (l *Leader) committed(st *scheduler.State) {
	first := l.st == nil
	if !first && st.Index < l.st.Index {
		return
	}
	if !first {
		l.deaths += deaths(l.st, st)
	}
	l.st, l.open, l.openAt = st, st.OpenNodes(), map[job.NodeID]int{}
	for i, n := range l.open {
		l.openAt[n.ID] = i + 1
	}
	l.atOnce = turnsAtOnce(st)
	l.guard.committed()
	for _, id := range st.JobIDs() {
		j := st.Jobs[id]
		c := l.jobs[id]
		if c == nil {
			if j.Retired {
				continue
			}
			c = newConductor(l, id, first)
			l.lead(id, c)
		}
		c.committed(j)
	}
	for _, id := range l.ids {
		if j := st.Jobs[id]; j == nil || j.Retired {
			l.jobs[id].dismiss()
			l.lead(id, nil)
		}
	}
	l.dropGone()
}

// lead sets the conductor of a job, or removes it when c is nil. It makes a new
// list of ids, since a caller may be iterating over the old one.
func (l *Leader) lead(id job.ID, c *conductor) {
	if c != nil {
		l.jobs[id] = c
	} else {
		delete(l.jobs, id)
	}
	l.ids = slices.Sorted(maps.Keys(l.jobs))
}

func (l *Leader) emit(a Action) { l.out = append(l.out, a) }

// Renew answers a node's request to renew the leases of its pods: true grants
// Config.Lease from the moment at which the supervisor sent its request.
//
// Precondition: this node was confirmed as the leader (Scheduler.Confirm)
// after the request arrived; otherwise an old leader could grant a lease that
// the new one does not wait for.
func (l *Leader) Renew(now time.Duration, node scheduler.NodeRef) bool {
	l.now = max(now, l.now)
	return l.st != nil && l.guard.renew(node)
}

// RecordLease takes note of a lease that the driver has granted without waiting for Renew. It should grant none to the
// nodes of Verdicts, whose replacements would have to wait for it.
//
// Precondition: that of Renew; no Committed has had the death of the node yet.
func (l *Leader) RecordLease(now time.Duration, node scheduler.NodeRef) {
	l.Renew(now, node)
	l.guard.grants[node] = l.now // even if Renew would have refused it
}

// Verdicts returns the nodes that get no lease, in no order: those about to be declared dead, and all during an outage.
func (l *Leader) Verdicts() []scheduler.NodeRef {
	var out []scheduler.NodeRef
	if l.guard.outage.active {
		out = slices.Collect(maps.Keys(l.guard.heard))
	}
	for ref, d := range l.guard.doubts {
		if d.verdict {
			out = append(out, ref)
		}
	}
	return out
}

// calm is how far away the next checkpoint must be for a leader to hand over.
const calm = time.Second

// Idle reports whether a change of leader would disturb no job: every job is running, and none is being
// stored or about to be. No node may be under suspicion either, because a new leader would not know the age
// of its lease and would wait longer.
func (l *Leader) Idle(now time.Duration) bool {
	for _, c := range l.jobs {
		stored := c.j.Shared != nil && c.j.Shared.Storing != 0 && c.j.Shared.Term == l.term
		if stored || !c.mayBegin() || c.schedule.at > 0 && c.schedule.at < now+calm {
			return false
		}
	}
	return l.st != nil && len(l.Suspects()) == 0
}

// Suspects returns the nodes that are under suspicion, for display, in the
// order of their names.
func (l *Leader) Suspects() []job.NodeID {
	var out []job.NodeID
	for ref := range l.guard.doubts {
		if l.st != nil && l.st.IsAlive(ref) {
			out = append(out, ref.Node)
		}
	}
	slices.Sort(out)
	return out
}
