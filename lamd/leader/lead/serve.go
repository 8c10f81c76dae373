package lead

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// Routes registers what other daemons ask the leader.
func (l *Lead) Routes(mux *http.ServeMux) {
	nodeapi.Handle(mux, "POST /v1/report", l.report)
	nodeapi.Handle(mux, "POST /v1/join", l.join)
	nodeapi.Handle(mux, "POST /v1/leave", l.leave)
	nodeapi.Handle(mux, "POST "+nodeapi.PathHealth, l.health)
	nodeapi.Answer(mux, "POST /v1/anew", l.anew)
	nodeapi.Answer(mux, "POST /v1/lease", l.lease)
	nodeapi.Answer(mux, "POST /v1/former", l.serveFormer)
	mux.Handle("POST /v1/fence", l.serveBarriers())
}

// report takes a daemon's news of a pod.
func (l *Lead) report(ctx context.Context, r nodeapi.PodReport) error {
	if err := nodeapi.SpeaksFor(ctx, r.Node); err != nil {
		return err
	}
	t := l.term()
	if t == nil {
		return nodeapi.ErrNotLeading
	}
	var ev conduct.Event
	switch {
	case r.Gone:
		ev = conduct.PodGone{Job: r.Job, Pod: r.Pod, Node: r.Node, Incarnation: r.Built, Text: "its supervisor is gone"}
	case r.Event != nil:
		ev = conduct.PodReport{Job: r.Job, Pod: r.Pod, Node: r.Node, Event: *r.Event}
	default:
		return apierror.New(apierror.Malformed, "empty report")
	}
	if !t.event(ev) {
		return nodeapi.ErrNotLeading
	}
	return nil
}

// join enters a node into the log, unless it is there already, unchanged. A node
// whose boot was declared dead is refused with apierror.StaleBoot.
func (l *Lead) join(ctx context.Context, c scheduler.Command) error {
	j := c.Join
	if j == nil {
		return apierror.New(apierror.Malformed, "join: no node")
	}
	if err := nodeapi.SpeaksFor(ctx, j.Node); err != nil {
		return err
	}
	n, ok := l.cfg.Scheduler.State().Nodes[j.Node]
	if ok && n.State == scheduler.Alive && n.Boot == j.Boot && n.Session == j.Session && n.Addr == j.Addr {
		return nil
	}
	return l.Apply(ctx, scheduler.Command{Join: j})
}

// anew prepares the place of a node that comes without a log: it is new, or has lost its log. In that case
// its former life is over, and so is its vote. A node that has left asks as well, before it ends.
func (l *Lead) anew(ctx context.Context, node job.NodeID) (seat scheduler.Seat, err error) {
	if err := nodeapi.SpeaksFor(ctx, node); err != nil {
		return seat, err
	}
	if l.term() == nil {
		return seat, nodeapi.ErrNotLeading
	}
	n := l.cfg.Scheduler.State().Nodes[node]
	if n.State == scheduler.Alive {
		life := scheduler.NodeRef{Node: node, Boot: n.Boot}
		l.returned.Store(life, true)
		err := l.order(ctx, scheduler.Command{DeclareDead: &scheduler.DeclareDead{Nodes: []scheduler.NodeRef{life}, Source: "returned without its log"}})
		if err != nil && apierror.CodeOf(err) != apierror.Stale { // it was declared dead meanwhile
			return seat, err
		}
	}
	if seat.Since, err = l.cfg.Scheduler.Unseat(ctx, node); err != nil {
		return seat, apierror.New(apierror.Unavailable, "%w", err)
	}
	seat.Boot = n.Boot + 1
	return seat, nil
}

// lease renews the leases of a node's pods. Headers name the pods that belong there; Stale
// names those that must be ended.
func (l *Lead) lease(ctx context.Context, ask nodeapi.LeaseAsk) (nodeapi.LeaseGrant, error) {
	if err := nodeapi.SpeaksFor(ctx, ask.Node); err != nil {
		return nodeapi.LeaseGrant{}, err
	}
	t := l.term()
	if t == nil {
		return nodeapi.LeaseGrant{}, nodeapi.ErrNotLeading
	}
	if len(ask.Pods) > 0 && l.confirm(ctx) != nil { // a node without pods is granted nothing, so no voter is woken for it
		return nodeapi.LeaseGrant{}, nodeapi.ErrNotLeading
	}
	if l.cfg.Stuck != nil {
		l.cfg.Stuck(ask.Node, ask.Stuck)
	}
	for _, ev := range t.progress.hear(l.cfg.Scheduler.State(), ask.Node, ask.Readings) {
		t.event(ev)
	}
	t.event(rollCall(ask)) // first: a node that counts as heard has said which pods it lacks
	ok, err := t.renew(ctx, scheduler.NodeRef{Node: ask.Node, Boot: ask.Boot})
	if err != nil {
		return nodeapi.LeaseGrant{}, err
	}
	if ref := (scheduler.NodeRef{Node: ask.Node, Boot: ask.Boot}); !ok && l.cfg.Scheduler.State().IsAlive(ref) {
		l.cfg.Answers(ref)
	}
	t.roll.hear(scheduler.NodeRef{Node: ask.Node, Boot: ask.Boot}, len(ask.Pods) > 0, time.Now())
	return t.progress.echo(grant(l.cfg.Scheduler.State(), ask, t.number, ok, t.contacts.may)), nil
}

func rollCall(ask nodeapi.LeaseAsk) conduct.RollCall {
	r := conduct.RollCall{Node: scheduler.NodeRef{Node: ask.Node, Boot: ask.Boot}}
	for _, p := range ask.Pods {
		r.Pods = append(r.Pods, conduct.PodAt{Job: p.Job, Pod: p.Pod, Built: p.Built})
	}
	return r
}

// grant works out which of the asked leases are renewed: those of pods that the log places
// on that life of the node and that were built in the incarnation that the log names. The
// pods of a job that has just ended are left to the conductor, which lets their output be
// read first; they keep their leases while they may have to put files back.
func grant(st *scheduler.State, ask nodeapi.LeaseAsk, term uint64, renew bool, may func(job.ID, *job.Spec) bool) nodeapi.LeaseGrant {
	g := nodeapi.LeaseGrant{Term: term, Lull: renew && len(ask.Pods) == 0 && !ask.Stuck && jobless(st)}
	for _, k := range ask.Pods {
		j := st.Jobs[k.Job]
		switch {
		case j != nil && awaitsStop(st, j, k, ask):
		case j == nil || j.Retired || !belongs(j, k, ask):
			g.Stale = append(g.Stale, k)
		case renew && (!j.State.Final() || j.Spec.Undoes()):
			h := nodeapi.PodHeader{Header: podapi.Header{Term: term, Job: k.Job, Incarnation: j.Incarnation}, Pod: k.Pod}
			if may(j.ID, &j.Spec) {
				g.Headers = append(g.Headers, h)
			} else {
				g.Waiting = append(g.Waiting, h)
			}
		}
	}
	for _, k := range ask.Standbys {
		if !st.StandsBy(ask.Node, k.ID(), k.Built) {
			g.Unwanted = append(g.Unwanted, k)
		}
	}
	return g
}

// jobless reports whether nothing is left to do for any job.
func jobless(st *scheduler.State) bool {
	for _, j := range st.Jobs {
		if !j.Retired || j.Shared != nil && !j.Shared.Over {
			return false
		}
	}
	return true
}

// belongs reports whether the log places pod k of j on the asking node.
func belongs(j *scheduler.Job, k nodeapi.PodKey, ask nodeapi.LeaseAsk) bool {
	if int(k.Pod) >= len(j.Pods) || k.Pod < 0 {
		return false
	}
	p := j.Pods[k.Pod]
	return p.Node == ask.Node && p.Boot == ask.Boot && k.Built >= p.Built
}

// awaitsStop reports whether a replaced pod is left to the conductor, which ends it once the other pods have stopped.
// Nothing hides the end of a connection in the hosts' network from ranks that run.
func awaitsStop(st *scheduler.State, j *scheduler.Job, k nodeapi.PodKey, ask nodeapi.LeaseAsk) bool {
	old := scheduler.OldPod{Pod: k.Pod, Place: scheduler.NodeRef{Node: ask.Node, Boot: ask.Boot}}
	return j.Recovery != nil && st.IsAlive(old.Place) && slices.Contains(j.Recovery.Old, old) && !belongs(j, k, ask)
}

// barrier waits until every pod of the job has arrived.
func (l *Lead) barrier(ctx context.Context, f podapi.Barrier) (nodeapi.BarrierAnswer, error) {
	t := l.term()
	if t == nil {
		return nodeapi.BarrierAnswer{}, nodeapi.ErrNotLeading
	}
	return t.barrier(ctx, f)
}

// order is Apply for a node that asks again when the outcome is not known.
func (l *Lead) order(ctx context.Context, c scheduler.Command) error {
	err := l.Apply(ctx, c)
	if err != nil && apierror.CodeOf(err) == "" {
		return apierror.New(apierror.Unavailable, "%w", err)
	}
	return err
}

// leave takes a node out of the cluster, at its own request.
func (l *Lead) leave(ctx context.Context, ref scheduler.NodeRef) error {
	if err := nodeapi.SpeaksFor(ctx, ref.Node); err != nil {
		return err
	}
	n, ok := l.cfg.Scheduler.State().Nodes[ref.Node]
	if !ok || n.Boot != ref.Boot {
		return apierror.New(apierror.Stale, "no boot %d of node %s here", ref.Boot, ref.Node).WithExit(job.ExitUsage)
	}
	voters, err := l.cfg.Scheduler.Voters()
	if err != nil {
		return apierror.New(apierror.Unavailable, "%w", err)
	}
	if !scheduler.Dispensable(l.cfg.Scheduler.State(), voters, ref.Node) { // it may be soon
		return apierror.New(apierror.NotNow, "too few of the other voting nodes live: bring back those that are dead with `lam grow`, or add others").WithExit(job.ExitNoNodes)
	}
	return l.order(ctx, scheduler.Command{Leave: &scheduler.Leave{Node: ref.Node}})
}
