package node

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/idle"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// agent reports from this node's pods to the leader and renews their leases.
type agent struct {
	node   job.NodeID
	boot   job.Boot
	pods   *pods
	leader *nodeapi.Leader
	stuck  func() bool  // as in Config
	board  *meter.Board // likewise
	lull   *idle.Lull
	led    *idle.Lull
	log    zerolog.Logger
	soon   chan struct{} // capacity 1: a new pod needs its lease
	term   atomic.Uint64 // of the leader that answered the newest request for leases
}

// watch follows the event stream of a pod until the pod is forgotten or gone,
// and reports all of it to the leader. A new leader knows nothing of earlier
// reports, so the stream is read again from its start whenever the leader
// changes; reports are idempotent. A node that is elected again is a new leader,
// too.
func (a *agent) watch(ctx context.Context, p *localPod) {
	life, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.done, cancel)()
	for life.Err() == nil {
		err := a.follow(life, p)
		if life.Err() != nil {
			return
		}
		if a.pods.reap(life, p) {
			a.reportGone(ctx, p)
			return
		}
		a.log.Debug().Err(err).Uint64("job", uint64(p.id.Job)).Msg("event stream of pod ended; opening it again")
		wait.Sleep(life, nodeapi.RetryPause)
	}
}

// follow reads the event stream once, from its start, and reports to one
// leader; it returns when the stream breaks or the leader changes.
func (a *agent) follow(ctx context.Context, p *localPod) error {
	leader, ok := a.leader.Who()
	if !ok {
		return apierror.New(apierror.Unavailable, "no leader")
	}
	term := a.term.Load()
	ctx, cancel := a.leader.While(ctx, func() (job.NodeID, bool) {
		if a.term.Load() != term {
			return "", true
		}
		return a.leader.Who()
	}, leader)
	defer cancel()
	answer, err := apierror.Do(ctx, p.client, http.MethodGet, "http://pod"+podapi.PathEvents+"?from=1", nil)
	if err != nil {
		return err
	}
	defer answer.Close()
	dec := json.NewDecoder(answer)
	for {
		var e podapi.Event
		if err := dec.Decode(&e); err != nil {
			return err
		}
		r := a.report(p)
		r.Event = &e
		if err := a.send(ctx, leader, r); err != nil {
			return err
		}
	}
}

func (a *agent) report(p *localPod) nodeapi.PodReport {
	return nodeapi.PodReport{Node: a.node, Job: p.id.Job, Pod: p.id.Pod, Built: p.spec.Incarnation}
}

// send repeats one report until the leader has taken it or ctx ends; a refusal (the
// job is over) counts as taken.
func (a *agent) send(ctx context.Context, leader job.NodeID, r nodeapi.PodReport) error {
	for {
		call, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
		err := a.leader.Peers.Call(call, leader, http.MethodPost, "/v1/report", r, nil)
		cancel()
		switch {
		case err == nil:
			return nil
		case apierror.CodeOf(err) == apierror.NoSuch:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		}
		wait.Sleep(ctx, nodeapi.RetryPause)
	}
}

// reportGone tells the leader that no process of the pod is left, and repeats that
// until a leader has taken it.
func (a *agent) reportGone(ctx context.Context, p *localPod) {
	r := a.report(p)
	r.Gone = true
	for ctx.Err() == nil {
		leader, ok := a.leader.Who()
		if ok {
			call, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
			err := a.send(call, leader, r)
			cancel()
			if err == nil {
				return
			}
		}
		wait.Sleep(ctx, nodeapi.RetryPause)
	}
}

// renewLeases asks for the leases of all pods until ctx ends.
func (a *agent) renewLeases(ctx context.Context) error {
	var ends sync.WaitGroup // of stale pods
	defer ends.Wait()
	for {
		// Nodes with pods ask at the same moment, so that the leader confirms its term for many at once.
		tick := time.Now().Add(wait.UntilTick(nodeapi.LeaseRenew))
		all := a.pods.list()
		every := a.interval(len(all))
		stale, err := a.renewOnce(ctx, all)
		every = min(every, a.interval(len(all))) // that answer may have ended the lull, or none came
		due := tick.Add(every - nodeapi.LeaseRenew)
		if err != nil && ctx.Err() == nil {
			a.log.Debug().Err(err).Msg("leases not renewed")
		}
		for _, p := range stale {
			if p.ending.CompareAndSwap(false, true) {
				ends.Go(func() { a.endStale(ctx, p) })
			}
		}
		for _, p := range all {
			if p.deaf.Load() >= deafMax && p.ending.CompareAndSwap(false, true) {
				ends.Go(func() { a.endDeaf(ctx, p) })
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Until(due)):
		case <-a.soon:
		}
	}
}

// renewSoon has the leases renewed now: a pod that was just built may not replace another
// pod until it has a lease.
func (a *agent) renewSoon() {
	a.rouse()
	select {
	case a.soon <- struct{}{}:
	default:
	}
}

// rouse wakes the daemon's other parts from their rest.
func (a *agent) rouse() {
	a.lull.Set(false)
	a.led.Set(false)
}

// A node without pods reports that it has none every idleRenew, and every lullRenew once lullAge answers in a
// row have said that the cluster has no job. These requests are most of what a large cluster costs its leader.
const (
	idleRenew = time.Second
	lullRenew = 3 * time.Second
	lullAge   = 2
)

// interval returns the time between requests for the leases of so many pods.
func (a *agent) interval(pods int) time.Duration {
	switch {
	case pods > 0:
		return nodeapi.LeaseRenew
	case min(a.lull.Age(), a.led.Age()) >= lullAge:
		return lullRenew
	}
	return idleRenew
}

// renewOnce renews once: the lease counts from before the leader was asked. The request is
// a roll call, too: a pod that is missing from it is gone. It returns the pods that no
// longer belong here.
func (a *agent) renewOnce(ctx context.Context, all []*localPod) (stale []*localPod, err error) {
	sent, err := nodeapi.BootTime()
	if err != nil {
		a.rouse()
		return nil, err
	}
	ask := nodeapi.LeaseAsk{Node: a.node, Boot: a.boot, Stuck: a.stuck != nil && a.stuck()}
	for _, p := range all {
		ask.Pods = append(ask.Pods, nodeapi.PodKey{Job: p.id.Job, Pod: p.id.Pod, Built: p.spec.Incarnation})
	}
	ask.Readings = readingsOf(a.board, all)
	standbys := a.pods.listStandbys()
	for _, p := range standbys {
		ask.Standbys = append(ask.Standbys, nodeapi.PodKey{Job: p.id.Job, Pod: p.id.Pod, Built: p.spec.Incarnation})
	}
	var grant nodeapi.LeaseGrant
	asking, cancel := context.WithTimeout(ctx, nodeapi.LeaseTimeout)
	defer cancel()
	err = a.leader.Call(asking, "/v1/lease", ask, &grant)
	if err != nil {
		if a.lull.Keep(); len(all) > 0 { // a leader that is slow is not helped by five times the probes
			a.lull.Set(false) // an answer that came late may have begun it
		}
		a.led.Set(false)
		a.listen(ctx, all)
		return nil, err
	}
	a.lull.Set(grant.Lull)
	a.led.Set(grant.Lull || len(grant.Headers) > 0)
	if a.term.Swap(grant.Term) != grant.Term {
		a.leader.Changed()
	}
	for _, k := range grant.Stale {
		if p, ok := a.pods.get(k.ID()); ok && p.spec.Incarnation == k.Built {
			stale = append(stale, p)
		}
	}
	for i, p := range standbys {
		if slices.Contains(grant.Unwanted, ask.Standbys[i]) {
			stale = append(stale, p)
		}
	}
	return stale, a.passOn(ctx, grant, sent)
}

// passOn renews the leases at all supervisors at the same time, so that a hung supervisor
// does not cost the others their leases. It has a deadline of its own, so that a slow
// leader does not make supervisors look deaf.
func (a *agent) passOn(ctx context.Context, grant nodeapi.LeaseGrant, sent int64) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.LeaseTimeout)
	defer cancel()
	headers := slices.Concat(grant.Headers, grant.Waiting)
	errs := make([]error, len(headers))
	var calls sync.WaitGroup
	for i, h := range headers {
		if p, ok := a.pods.get(h.ID()); ok {
			l := podapi.Lease{Header: h.Header, SentNS: sent, Progress: h.Progress}
			if i < len(grant.Headers) {
				l.TTLMS = nodeapi.LeaseTTL.Milliseconds()
				p.leased.Store(sent)
			}
			calls.Go(func() { errs[i] = p.renewWithin(ctx, l) })
		}
	}
	calls.Wait()
	return errors.Join(errs...)
}

// listen asks supervisors for a sign of life while there is no leader to renew their
// leases: a hung supervisor must still be detected.
func (a *agent) listen(ctx context.Context, all []*localPod) {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.LeaseTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, p := range all {
		calls.Go(func() {
			var st podapi.Status
			p.heard(p.call(ctx, http.MethodGet, podapi.PathStatus, nil, &st))
		})
	}
	calls.Wait()
}

// deafMax is how many renewals in a row a supervisor may leave unanswered, not even
// late. A supervisor that runs answers, even while its ranks are
// stopped for lack of a lease. Renewals are counted instead of time, as there are none
// while the machine sleeps.
const deafMax = 24

// heard takes the outcome of a renewal.
func (p *localPod) heard(err error) {
	if errors.Is(err, context.DeadlineExceeded) {
		p.deaf.Add(1)
		return
	}
	p.deaf.Store(0)
}

// endDeaf kills a supervisor that is stopped or stuck, and its pod with it: its
// ranks would wait for it for ever. The pod's end is reported as any other (watch).
func (a *agent) endDeaf(ctx context.Context, p *localPod) {
	defer p.ending.Store(false)
	defer p.deaf.Store(0)
	a.log.Warn().Uint64("job", uint64(p.id.Job)).Msg("supervisor does not answer any more; killing it")
	if err := a.pods.shoot(ctx, p); err != nil {
		a.log.Error().Err(err).Uint64("job", uint64(p.id.Job)).Msg("supervisor not killed")
	}
}

const (
	// settleMax is how long a replaced pod is kept for its file server. After an outage, an NFS client
	// may take two minutes to try again.
	settleMax = 3 * time.Minute
	// settleCall bounds one request, which a supervisor answers within a second.
	settleCall = 2 * time.Second
)

// settle stops the ranks of a pod that was replaced for good, and waits until its last writes have
// reached their file servers. They arrive even if the pod is killed, but then nobody reports the overrun.
func (p *localPod) settle(ctx context.Context) {
	for begin := time.Now(); ctx.Err() == nil && time.Since(begin) < settleMax; {
		call, cancel := context.WithTimeout(ctx, settleCall)
		err := p.call(call, http.MethodPost, podapi.PathSettle, nil, nil)
		if cancel(); apierror.CodeOf(err) != apierror.NotNow {
			return
		}
	}
}

// endStale ends a pod that the log does not know here. What fails is tried
// again at the next roll call, also by the next daemon.
func (a *agent) endStale(ctx context.Context, p *localPod) {
	if p.spec.Standby {
		a.dismissUnwanted(ctx, p)
		return
	}
	defer p.ending.Store(false)
	a.log.Warn().Uint64("job", uint64(p.id.Job)).Int("pod", int(p.id.Pod)).Msg("pod does not belong here any more; ending it")
	if p.settle(ctx); ctx.Err() != nil {
		return
	}
	if err := a.pods.kill(ctx, p.id, func(now *localPod) bool { return now == p }); err != nil {
		a.log.Error().Err(err).Uint64("job", uint64(p.id.Job)).Msg("stale pod not ended")
	}
}
