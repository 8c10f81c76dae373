package conduct

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// mode is what a conductor is busy with.
type mode int

const (
	idle       mode = iota
	launching       // pods are being built
	running         // ranks compute; a checkpoint may be under way
	recovering      // going back to an epoch
	waiting         // recovering, without a node for some pod
	ending          // the job ended, its pods are killed
)

// conductor leads one job. It follows the replicated record (j) and does what the record's state requires;
// its own fields may be lost at any time.
type conductor struct {
	l       *Leader
	id      job.ID
	j       *scheduler.Job
	mode    mode
	inc     job.Incarnation // of the mode
	adopted bool            // the job already existed when this leader's term began
	scope   *scope          // requests that belong to mode and incarnation
	attempt uint64          // of the recovery or launch; checkpoints have their own

	// Derived from the record once, not for every pod. Requests share layout and book, so these are replaced
	// and never modified.
	layout []job.PodPlacement
	book   []job.PodAddress
	podsAt map[scheduler.NodeRef][]job.PodIndex

	// Ends of ranks in this incarnation.
	seen     map[podKey]uint64 // newest event of each supervisor
	exits    map[job.Rank]job.Exit
	bad      []job.Rank     // ended with an error, in order of arrival
	gone     []job.PodIndex // vanished on living nodes
	goneWhy  string
	blame    blame
	noInput  string                         // why the job cannot get its standard input again
	why      string                         // the message of an abort
	alien    map[job.Rank]string            // ranks with an unsupported MPI, and what their pod reported
	absent   map[job.PodIndex]time.Duration // since when each pod has been missing from roll calls
	findings []job.Note                     // that came with exits
	overruns []job.Overrun                  // not yet in the log
	hold     time.Duration                  // when bad or gone is judged; 0 = nothing to judge
	since    time.Duration                  // when that began
	busy     bool                           // an End or Recover is proposed
	pause    time.Duration                  // no End or Recover before this: the last one was refused

	ckpt     *checkpoint
	move     *move // under way, until the log has it
	moved    *move // the last that was proposed
	noting   int   // replicas that are made, and not in the log yet
	warming  int   // requests to spares that are under way
	telling  int   // pods not yet told of a commit or an abandoned checkpoint
	schedule schedule
	pace     pacer
	writing  time.Duration // how long the images of the last checkpoint took

	wroteFiles bool // a pod has found files in a journal; a repeated recovery may not, if that was on the disk of a lost node
	suspend    suspension
	spreads    int    // how many times in a row spread chose the same pods
	wanted     []Verb // checkpoint and vacate verbs that wait for a checkpoint
	healing    map[healKey]bool
	late       map[job.NodeID]time.Duration // nodes whose disks were late, and until when that counts
	rec        *recovery
	places     []scheduler.OldPod // where pods of ended recoveries were
	holders    []job.NodeID       // nodes that held images
	parted     []job.PodIndex     // the pods that spread moved last
	leaving    departing
	locked     bool // pods that leave held file locks at the last capture, and have not been restored since
	broker     broker
	silence    silence
	headway    headway

	asks       map[job.PodIndex]bool // pods with programs that take part in their checkpoints
	closing    closing
	freezeAt   map[job.Epoch]time.Duration // when the freeze of each epoch began
	releasedAt time.Duration               // when the last recovery of this term ended
	inherited  saved                       // the newest epoch of former leaders
}

// podKey names a build of a pod; its supervisor numbers its events from 1.
type podKey struct {
	pod   job.PodIndex
	built job.Incarnation
}

func newConductor(l *Leader, id job.ID, adopted bool) *conductor {
	c := &conductor{
		l: l, id: id, adopted: adopted, scope: &scope{}, seen: map[podKey]uint64{}, exits: map[job.Rank]job.Exit{}, alien: map[job.Rank]string{},
		asks: map[job.PodIndex]bool{}, healing: map[healKey]bool{}, late: map[job.NodeID]time.Duration{}, freezeAt: map[job.Epoch]time.Duration{},
	}
	c.broker.c, c.silence.c, c.pace.c = c, c, c
	c.suspend.ever = adopted // an earlier leader may have suspended them
	return c
}

// committed follows the replicated record.
func (c *conductor) committed(j *scheduler.Job) {
	first := c.j == nil
	c.j, c.layout, c.book, c.podsAt = j, j.Placement(), c.l.st.Book(j), map[scheduler.NodeRef][]job.PodIndex{}
	for _, p := range c.pods() {
		c.podsAt[c.where(p)] = append(c.podsAt[c.where(p)], p)
	}
	c.remember()
	if j.Incarnation != c.inc {
		c.broker.reset()
	}
	want := c.wantMode()
	if first || j.Incarnation != c.inc || want != c.mode {
		c.enter(want, first && c.adopted)
		return
	}
	if c.mode == running {
		c.followRunning()
	}
}

// remember keeps what a later record may have dropped.
func (c *conductor) remember() {
	if r := c.j.Recovery; r != nil {
		listed := map[scheduler.OldPod]bool{}
		for _, o := range c.places {
			listed[o] = true
		}
		for _, o := range r.Old {
			if !listed[o] {
				c.places, listed[o] = append(c.places, o), true
			}
		}
	}
	known := map[job.NodeID]bool{"": true}
	for _, n := range c.holders {
		known[n] = true
	}
	note := func(n job.NodeID) {
		if !known[n] {
			c.holders, known[n] = append(c.holders, n), true
		}
	}
	for _, p := range c.j.Pods {
		note(p.Node)
	}
	for _, e := range c.j.Epochs {
		for _, im := range e.Images {
			for _, n := range im.Holders {
				note(n)
			}
		}
	}
}

func (c *conductor) wantMode() mode {
	switch {
	case c.j.State.Final():
		return ending
	case c.j.State == job.Starting:
		return launching
	case c.j.State == job.Recovering && c.j.Recovery.Waiting:
		return waiting
	case c.j.State == job.Recovering:
		return recovering
	}
	return running
}

// enter begins a mode. adopted says that an earlier leader had begun it.
func (c *conductor) enter(m mode, adopted bool) {
	was, rec := c.mode, c.rec
	c.scope.over = true
	c.scope = &scope{}
	c.dropMove()
	c.warming, c.noting = 0, 0
	c.pace.interrupt()
	c.dropCheckpoint("the job is no longer running")
	fresh := c.j.Incarnation != c.inc
	c.mode, c.inc, c.busy, c.pause = m, c.j.Incarnation, false, 0
	c.telling, c.absent = 0, map[job.PodIndex]time.Duration{}
	c.healing, c.rec = map[healKey]bool{}, nil
	c.broker.pulling = map[job.PodIndex]bool{}
	c.silence.asking, c.silence.again = false, 0
	if c.j.Silent != "" { // wait for fresh reports from the pods first
		c.silence.again = c.l.now + silenceHeard
	}
	if fresh {
		c.forgetEnds()
	}
	c.wanted = slices.DeleteFunc(c.wanted, func(v Verb) bool { return v.Kind == VerbDrain && !c.mayLeave(v) })
	switch m {
	case launching:
		c.launch()
	case running:
		c.run(adopted, was)
		c.afterMove(rec)
	case recovering, waiting:
		c.recover(adopted)
	case ending:
		c.end(rec)
	}
}

// dismiss ends a conductor whose job is gone.
func (c *conductor) dismiss() {
	c.scope.over = true
	c.dropMove()
	c.dropCheckpoint("the job has ended")
	c.refuseWanted("the job has ended")
	c.broker.reset()
}

func (c *conductor) tick() {
	c.judge()
	switch c.mode {
	case running:
		c.maybeCheckpoint()
		c.tellLate()
		c.silence.tick()
	case recovering:
		c.recoverOn()
	case ending:
		c.endOn()
	}
	c.broker.tick()
}

func (c *conductor) next(d *deadline) {
	if c.mode == launching && !c.busy && len(c.gone) > 0 {
		d.by(max(c.hold, c.pause))
	}
	if c.mode == running && !c.busy && (c.hold > 0 || len(c.exits) == c.j.Spec.Ranks || c.unserved() || c.noInput != "" || len(c.overruns) > 0) {
		d.by(max(c.hold, c.pause))
	}
	if c.mayBegin() {
		c.schedule.next(d)
	}
	if at := c.lateAt(); c.mode == running && at > 0 {
		d.by(at)
	}
	if c.mode == ending {
		c.closing.next(d)
	}
	c.broker.next(d)
	c.silence.next(d)
}

// header identifies the leader and the attempt that a request belongs to.
func (c *conductor) header(attempt uint64) podapi.Header {
	return podapi.Header{Term: c.l.term, Job: c.id, Incarnation: c.inc, Attempt: attempt}
}

// podSpec returns what a pod's supervisor is started with.
func (c *conductor) podSpec(p job.PodIndex, restore bool) podapi.PodSpec {
	again := restore && c.j.StartsAgain() && c.j.Input != nil
	return podapi.PodSpec{
		Header: c.header(c.attempt), Spec: c.j.Spec, Node: c.j.Pods[p].Node, Boot: c.j.Pods[p].Boot,
		Placement: c.layout[p], Book: c.book, Layout: c.layout,
		Restore: restore, LeaseMS: c.l.cfg.Lease.Milliseconds(), Crowded: c.l.atOnce > 0,
		StartsAgain: c.j.StartsAgain(), JournalStart: c.j.StartsAgain() && (!restore || c.j.Recovery != nil && c.j.Recovery.Launching),
		EmptyInput: again && c.j.Input.Empty, NeedsInput: again && !c.j.Input.Empty,
	}
}

// phase is how an op is sent to pods.
type phase struct {
	op      podapi.Op
	scope   *scope
	attempt uint64
	epoch   job.Epoch
	limit   time.Duration // of the time without progress
	again   bool          // a NotNow is repeated
	live    bool          // see podapi.PhaseRequest
	forever bool          // limit is for one try only
	fill    func(job.PodIndex, *podapi.PhaseRequest)
}

// call sends an op to one pod.
func (c *conductor) call(p phase, pod job.PodIndex, done func(Done)) *call {
	return c.callAt(p, pod, c.j.Pods[pod].Node, done)
}

// callAt is call for the build of a pod on a given node.
func (c *conductor) callAt(p phase, pod job.PodIndex, node job.NodeID, done func(Done)) *call {
	req := podapi.PhaseRequest{Header: c.header(p.attempt), Op: p.op, Live: p.live, Epoch: p.epoch, DeadlineMS: (p.limit + slack).Milliseconds()}
	if p.fill != nil {
		p.fill(pod, &req)
	}
	mk := func(ref Ref, timeout time.Duration) Action {
		return Call{Ref: ref, Job: c.id, Pod: pod, Node: node, Request: req, Timeout: timeout}
	}
	var cl *call
	if p.forever {
		cl = c.l.request(p.scope, 0, p.limit, mk, done)
	} else {
		cl = c.l.follow(p.scope, c.headway.ofStep(diskWork{pod, node}, p.limit), mk, done)
	}
	cl.again = p.again
	return cl
}

// all sends an op to pods in parallel. It calls each for every success, fail for
// every failure, and done after the last answer when all succeeded.
func (c *conductor) all(p phase, pods []job.PodIndex, each func(job.PodIndex, *podapi.PhaseReply), fail func(job.PodIndex, *apierror.Error), done func()) {
	left := len(pods)
	if left == 0 {
		done()
		return
	}
	for _, pod := range pods {
		c.call(p, pod, func(d Done) {
			if d.Failure != nil {
				fail(pod, d.Failure)
				return
			}
			if each != nil {
				each(pod, reply(d))
			}
			if left--; left == 0 {
				done()
			}
		})
	}
}

// reply returns the reply of d, an empty one when there is none.
func reply(d Done) *podapi.PhaseReply {
	if d.Reply == nil {
		return &podapi.PhaseReply{}
	}
	return d.Reply
}

// pods returns the indices of all pods that have a node.
func (c *conductor) pods() []job.PodIndex {
	var out []job.PodIndex
	for _, p := range c.j.Pods {
		if p.Node != "" {
			out = append(out, p.Index)
		}
	}
	return out
}

// where returns the node that a pod is on, with its boot.
func (c *conductor) where(p job.PodIndex) scheduler.NodeRef {
	return scheduler.NodeRef{Node: c.j.Pods[p].Node, Boot: c.j.Pods[p].Boot}
}

// podText names a pod for people.
func (c *conductor) podText(p job.PodIndex) string {
	if len(c.j.Spec.Hostnames) > 0 {
		return "node " + string(c.j.Pods[p].Node)
	}
	ranks := c.j.Pods[p].Ranks
	if len(ranks) == 1 {
		return fmt.Sprintf("%s %d on %s", c.j.Spec.Member(), ranks[0], c.j.Pods[p].Node)
	}
	if n := len(ranks); n > 8 && slices.IsSorted(ranks) && int(ranks[n-1]-ranks[0]) == n-1 {
		return fmt.Sprintf("ranks %d to %d on %s", ranks[0], ranks[n-1], c.j.Pods[p].Node)
	}
	return fmt.Sprintf("ranks %v on %s", ranks, c.j.Pods[p].Node)
}

// finish proposes the end of the job.
func (c *conductor) finish(e scheduler.End) {
	if c.busy {
		return
	}
	c.busy = true
	e.Job, e.Incarnation, e.Notes = c.id, c.inc, c.findings
	for _, r := range slices.Sorted(maps.Keys(c.exits)) {
		e.Exits = append(e.Exits, c.exits[r])
	}
	c.l.propose(c.scope, scheduler.Command{End: &e}, func(Done) { c.refused() })
}

// redo proposes a recovery for anything but the death of a node.
func (c *conductor) redo(r scheduler.Recover) {
	if c.busy {
		return
	}
	c.busy = true
	r.Job, r.Incarnation = c.id, c.inc
	c.l.propose(c.scope, scheduler.Command{Recover: &r}, func(d Done) {
		c.refused()
		if d.Failure != nil && c.mode != running {
			c.finish(scheduler.End{Code: job.ExitInternal, Reason: r.Cause + "; " + d.Failure.Text})
		}
	})
}

// refused allows another End or Recover after one that had no effect. An End or Recover that takes effect
// changes the mode, and its answer is dropped.
func (c *conductor) refused() {
	c.busy, c.pause = false, c.l.now+c.l.cfg.Retry
}
