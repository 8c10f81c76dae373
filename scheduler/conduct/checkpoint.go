package conduct

import (
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// checkpoint is a coordinated checkpoint under way:
//
//	begin -> prepare -> freeze -> capture-send -> capture-recv -> pair -> resume -> write+copy -> commit -> seal
//
// with a barrier of all pods at every arrow except the one from write to copy. Only programs that take part
// in their checkpoints are prepared (consent.go), and pair is left out if the sums of the pods' connections cancel.
// Any failure abandons the checkpoint without harm to the ranks.
type checkpoint struct {
	scope   *scope
	move    *move // of which this is the live epoch; nil for a checkpoint
	attempt uint64
	epoch   job.Epoch     // 0 until the log gave it a number
	phase   podapi.Op     // the op under way
	frozen  bool          // between freeze and resume
	froze   time.Duration // when the freeze began
	begun   time.Duration
	stepped time.Duration // when the op under way began
	wrote   time.Duration
	sum     uint64 // of podapi.PhaseReply.Sum; 0 if the ends of all connections match
	images  map[job.PodIndex]*imageCopies
	memory  int64 // of all pods
	full    bool  // a node has no room for an image
	held    bool  // the ranks of a pod wait for its image
	unread  bool  // pods leave the read-back of their images to the receivers of replicas
	late    bool  // the user was told that the images are late
	left    int   // pods whose image is not on enough nodes yet
	times   map[string]float64
	stallMS float64
	stoodMS float64 // the part of it for which the slowest pod waited for its image
	bytes   int64
	backing string // how the pod with the most memory kept it
	kept    int64  // the size of that pod's memory
	copies  int64  // memory that copies take on all nodes
	verbs   []Verb // waiting for this checkpoint

	disks   disks
	meter   *meter
	sizes   map[job.PodIndex]int64 // the memory of each pod
	onSpare map[job.PodIndex]bool  // see spareTakes
}

// schedule says when checkpoints begin.
type schedule struct {
	at    time.Duration // next checkpoint; 0 = none
	delay time.Duration // after the last failure
	loss  lossPace
}

func (s *schedule) next(d *deadline) {
	if s.at > 0 {
		d.by(s.at)
	}
}

// planCheckpoint plans the next periodic checkpoint.
func (c *conductor) planCheckpoint(from time.Duration) {
	c.schedule.at = 0
	if i := c.pace.interval(); i > 0 {
		c.schedule.at = from + i
	}
	if c.unproven() {
		c.schedule.at = c.l.now + c.l.cfg.CkptRetry
	}
	c.schedule.at = c.schedule.loss.advance(c.j, c.l.now, c.schedule.at)
}

// planAfter plans the checkpoint that follows one begun at the given time, which may have taken longer than
// the interval.
func (c *conductor) planAfter(begun time.Duration) {
	c.planCheckpoint(begun)
	if c.schedule.at > 0 {
		c.schedule.at = max(c.schedule.at, c.l.now+c.l.cfg.CkptRetry)
	}
}

// catchUp brings the first checkpoint of a term forward by the part of the interval that passed under former
// leaders.
func (c *conductor) catchUp(u Unsaved) {
	if e := c.j.Newest(); u.Incarnation != c.j.Incarnation || e != nil && e.Epoch != u.Epoch {
		return // u is out of date
	}
	c.inherited = saved{u.Epoch, c.l.now - u.For}
	if every := c.l.cfg.interval(c.j); every > 0 && c.schedule.at > 0 {
		c.schedule.at = min(c.schedule.at, c.l.now+max(every-u.For, c.l.cfg.CkptRetry))
	}
}

// maybeCheckpoint begins a checkpoint when one is due or wanted.
func (c *conductor) maybeCheckpoint() {
	if r := c.ckpt; r != nil && r.frozen && c.l.guard.outage.active { // or the outage would count as its stall
		r.froze = c.l.now
		c.failCheckpoint(r, "a node does not answer", true)
	}
	if !c.mayBegin() || c.schedule.at == 0 || c.schedule.at > c.l.now {
		return
	}
	if why := c.stands(); why != "" {
		c.refuseWanted(why)
		c.schedule.delay = 0
		c.planCheckpoint(c.l.now)
		return
	}
	if c.followSuspend(); c.suspend.sending { // the job was suspended until this try
		return
	}
	if !c.beginMove() {
		verbs := c.wanted
		c.wanted = nil
		c.beginEpoch(verbs, nil)
	}
}

// mayBegin reports whether a checkpoint can begin as soon as one is due.
func (c *conductor) mayBegin() bool {
	return c.mode == running && c.ckpt == nil && c.move == nil && c.telling == 0 && !c.suspend.sending && !c.busy &&
		len(c.bad)+len(c.gone) == 0 && len(c.exits) < c.j.Spec.Ranks && !c.l.guard.outage.active
}

// beginEpoch begins a checkpoint for verbs, or the live epoch of a move.
func (c *conductor) beginEpoch(verbs []Verb, m *move) {
	c.pace.meter.close()
	c.l.attempt++
	r := &checkpoint{
		scope: &scope{}, attempt: c.l.attempt, begun: c.l.now, phase: "begin", times: map[string]float64{},
		images: map[job.PodIndex]*imageCopies{}, sizes: map[job.PodIndex]int64{}, verbs: verbs, move: m,
	}
	c.ckpt, c.schedule.at = r, 0
	cmd := scheduler.BeginEpoch{Job: c.id, Incarnation: c.inc, Term: c.l.term, Attempt: r.attempt}
	c.l.propose(r.scope, scheduler.Command{BeginEpoch: &cmd}, func(d Done) {
		o := c.j.Tentative
		switch {
		case d.Failure != nil:
			c.failCheckpoint(r, d.Failure.Text, true)
		case o == nil || o.Term != c.l.term || o.Attempt != r.attempt:
			c.failCheckpoint(r, "another checkpoint is under way", true)
		default:
			r.epoch = o.Epoch
			c.prepare(r)
		}
	})
}

// step sends the next op of a checkpoint to all pods and calls then when all have
// done it. Any failure ends the checkpoint.
func (c *conductor) step(r *checkpoint, op podapi.Op, limit time.Duration, fill func(job.PodIndex, *podapi.PhaseRequest), each func(job.PodIndex, *podapi.PhaseReply), then func()) {
	c.stepOf(r, c.pods(), phase{op: op, limit: limit, fill: fill}, each, then)
}

// stepOf is step for some of the pods; ph has the op, its limit and fill.
func (c *conductor) stepOf(r *checkpoint, pods []job.PodIndex, ph phase, each func(job.PodIndex, *podapi.PhaseReply), then func()) {
	op := ph.op
	r.phase, r.stepped = op, c.l.now
	ph.scope, ph.attempt, ph.epoch, ph.live = r.scope, r.attempt, r.epoch, r.move != nil
	c.all(ph, pods, func(p job.PodIndex, rep *podapi.PhaseReply) {
		for k, v := range rep.TimesMS {
			r.times[k] = max(r.times[k], v)
		}
		if each != nil {
			each(p, rep)
		}
	}, func(p job.PodIndex, f *apierror.Error) {
		r.full = r.full || f.Code == apierror.NoSpace
		c.failCheckpoint(r, fmt.Sprintf("%s: %s: %s", op, c.podText(p), f.Text), f.Repeatable())
	}, func() {
		r.times[stepName(op)] = ms(c.l.now - r.stepped)
		then()
	})
}

// stepName names an op in the bill of a checkpoint.
func stepName(op podapi.Op) string {
	switch op {
	case podapi.OpCaptureSend:
		return "capture"
	case podapi.OpCaptureRecv:
		return "copy"
	}
	return string(op)
}

// kernelTime is how long single kernel calls may take that go through so much memory, such as a fork, an exit or a
// read of smaps. They show no progress. The usual rate is 10 to 30 times this one.
func kernelTime(bytes int64) time.Duration { return time.Duration(bytes>>30) * time.Second }

func (c *conductor) freeze(r *checkpoint) {
	r.frozen, r.froze = true, c.l.now
	leaving, _ := c.l.st.Departing(c.j)
	c.locked = false
	var most int64 // all pods wait as long as the largest may take
	frozen := func(_ job.PodIndex, rep *podapi.PhaseReply) { most = max(most, rep.Bytes) }
	c.step(r, podapi.OpFreeze, c.l.cfg.FreezeMax, nil, frozen, func() {
		limit := c.l.cfg.FreezeMax + kernelTime(most)
		keep := func(p job.PodIndex, q *podapi.PhaseRequest) {
			q.Oldest, q.Leaves = c.oldest(r.epoch), slices.Contains(leaving, p)
		}
		locks := func(_ job.PodIndex, rep *podapi.PhaseReply) { c.locked = c.locked || rep.Locks }
		c.step(r, podapi.OpCaptureSend, limit, keep, locks, func() {
			c.step(r, podapi.OpCaptureRecv, limit, nil, func(p job.PodIndex, rep *podapi.PhaseReply) {
				r.sum += rep.Sum
				r.memory, r.sizes[p] = r.memory+rep.Bytes, rep.Bytes
				if rep.Bytes > r.kept {
					r.backing, r.kept = rep.Backing, rep.Bytes
				}
			}, func() { c.resume(r) })
		})
	})
}

// resume ends the stall. No pod resumes before all are paired, as it may wait for a peer to settle bytes in flight.
func (c *conductor) resume(r *checkpoint) {
	if r.sum != 0 && r.phase != podapi.OpPair {
		c.step(r, podapi.OpPair, c.l.cfg.FreezeMax, nil, nil, func() { c.resume(r) })
		return
	}
	if r.move != nil {
		c.step(r, podapi.OpResume, c.l.cfg.FreezeMax, func(_ job.PodIndex, q *podapi.PhaseRequest) { c.stillFor(r, q) }, nil, func() { c.sendLast(r) })
		return
	}
	last := c.suspend.lastWanted && slices.ContainsFunc(r.verbs, func(v Verb) bool { return v.Kind == VerbSave || v.Kind == VerbVacate })
	if last {
		c.suspend.afterLast, c.suspend.now, c.suspend.ever = true, true, true
	}
	fill := func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Suspended = last }
	count := func(_ job.PodIndex, rep *podapi.PhaseReply) { r.held = r.held || rep.Held }
	c.step(r, podapi.OpResume, c.l.cfg.FreezeMax, fill, count, func() {
		r.frozen = false
		r.stallMS = ms(c.l.now - r.froze)
		c.freezeAt[r.epoch] = r.froze
		c.write(r)
		c.followRunning() // a suspension may have waited for the end of the stall
	})
}

// write stores the images; each is replicated as soon as it is written.
func (c *conductor) write(r *checkpoint) {
	r.wrote, r.left = c.l.now, len(c.j.Pods)
	r.onSpare = spareTakes(c.j.Pods, r.sizes)
	r.meter = c.pace.startMeter(r)
	ph := phase{op: podapi.OpWrite, limit: c.l.cfg.WriteMax}
	whole := ph.limit + job.ReadingMax(r.kept)
	c.prefetch(r, whole)
	if c.unproven() { // another process restores the image on trial, which shows no progress
		ph.limit = whole
	}
	if c.l.cfg.CommonDir {
		room := &podapi.CommonRoom{Memory: r.memory, Last: c.suspend.afterLast}
		ph.fill = func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Common = room }
	} else if r.unread = min(c.j.Spec.Replicas, len(c.l.open)) > 1; r.unread {
		ph.fill = func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Replicated = true }
	}
	c.stepOf(r, c.pods(), ph, func(p job.PodIndex, rep *podapi.PhaseReply) {
		if rep.Written == nil {
			c.failCheckpoint(r, fmt.Sprintf("write: %s: the reply does not list what was written", c.podText(p)), false)
			return
		}
		im := &imageCopies{pod: p, written: *rep.Written, bytes: rep.Bytes, holders: []job.NodeID{c.j.Pods[p].Node}}
		if im.bytes == 0 {
			im.bytes = rep.Written.Size()
		}
		r.images[p] = im
		r.bytes += im.bytes
		r.copies += rep.Copies
		if more := rep.StoodMS - r.stoodMS; more > 0 { // ranks wait for each other
			r.stallMS, r.stoodMS = r.stallMS+more, rep.StoodMS
		}
		c.replicate(r, im)
	}, func() {})
}

// imageDone is called when an image is on enough nodes.
func (c *conductor) imageDone(r *checkpoint) {
	if r.left--; r.left > 0 {
		return
	}
	r.phase = "commit-log"
	c.writing = c.l.now - r.wrote
	r.times["write"] = ms(c.l.now - r.wrote)
	cmd := scheduler.Commit{
		Job: c.id, Incarnation: c.inc, Epoch: r.epoch, StallMS: r.stallMS, TimesMS: r.times,
		Backing: r.backing, Copies: r.copies,
	}
	digests := map[job.PodIndex]string{}
	for p := range c.j.Pods {
		im := r.images[job.PodIndex(p)]
		cmd.Images = append(cmd.Images, scheduler.PodImage{Pod: im.pod, Written: im.written, Bytes: im.bytes, Holders: im.holders})
		digests[im.pod] = im.written.Digest
	}
	cmd.SetDigest = c.l.cfg.SetDigest(digests)
	c.l.propose(r.scope, scheduler.Command{Commit: &cmd}, func(d Done) {
		if d.Failure != nil {
			c.failCheckpoint(r, "commit: "+d.Failure.Text, false)
			return
		}
		c.committedCheckpoint(r)
	})
}

// committedCheckpoint answers the waiting verbs and tells every pod and holder of
// the commit; then older epochs are collected.
func (c *conductor) committedCheckpoint(r *checkpoint) {
	r.scope.over = true
	c.ckpt, c.schedule.delay = nil, 0
	for e := range c.freezeAt {
		if e < r.epoch && c.j.Find(e) == nil {
			delete(c.freezeAt, e)
		}
	}
	c.schedule.loss.noteCheckpoint(r.begun, c.l.now)
	c.pace.committed(r)
	release := r.meter.hold()
	c.publish(c.j.Find(r.epoch), true)
	c.warm(c.j.Find(r.epoch))
	release()
	var drains []Verb
	for _, v := range r.verbs {
		switch v.Kind {
		case VerbVacate:
			c.vacated(v, r)
		case VerbDrain:
			drains = append(drains, v)
		default:
			c.answer(v, Answer{Epoch: r.epoch, Bytes: r.bytes, StallMS: r.stallMS})
		}
	}
	if len(drains) > 0 {
		c.leave(drains)
	} else if len(r.verbs) == 0 && !c.depart() {
		c.spread()
	}
	c.moreCheckpoints()
	c.followRunning() // the job may have been resumed only for this checkpoint
}

// vacated ends the job with its images kept. The request has a scope of its own,
// since the end of the job closes the conductor's before the log answers.
func (c *conductor) vacated(v Verb, r *checkpoint) {
	c.l.propose(&scope{}, scheduler.Command{End: &scheduler.End{
		Job: c.id, Incarnation: c.inc, Code: job.ExitCheckpoint, Keep: true,
		Reason: "vacated" + c.j.Label().Hint("; `lam restart %v` goes on from epoch %d", c.id, r.epoch),
	}}, func(d Done) {
		c.answer(v, Answer{Failure: d.Failure, Epoch: r.epoch, Bytes: r.bytes, StallMS: r.stallMS})
		if d.Failure != nil && !c.j.State.Final() {
			c.suspend.afterLast = false
			c.followRunning()
		}
	})
}

// verbMax is how long a checkpoint that a user asked for is retried.
const verbMax = 30 * time.Second

// failCheckpoint abandons a checkpoint: the log forgets its epoch, and the pods resume if they are frozen and
// drop what they captured. Verbs wait for the next try when the cause may be transient.
func (c *conductor) failCheckpoint(r *checkpoint, reason string, retry bool) {
	if c.ckpt != r {
		return
	}
	if r.move != nil {
		c.failMove(r.move, reason, retry)
		return
	}
	verbs := r.verbs
	c.suspend.afterLast = false
	c.voidCheckpoint(r, reason, retry)
	if e := c.j.Newest(); e != nil && r.phase == podapi.OpWrite && r.full {
		c.collectBefore(e.Epoch) // a newer checkpoint is worth more than a fallback epoch
	}
	stood := time.Duration(0)
	if r.frozen || r.held || r.stoodMS > 0 {
		stood = c.l.now - r.froze
	}
	c.schedule.delay = min(max(2*c.schedule.delay, c.l.cfg.CkptRetry, stood), c.longestDelay(retry, stood))
	_, leaves := c.departs()
	if leaves && r.phase == podapi.OpWrite { // a move needs no room on the node that it leaves
		c.leaving.due, c.leaving.bytes = true, r.kept
		c.leaving.due = c.mayMove()
	}
	moves := leaves && c.leaving.due
	code := apierror.Refused
	if r.full && c.l.cfg.CommonDir { // the client has older checkpoints there
		code = apierror.NoSpace
	}
	var again []Verb
	for _, v := range verbs {
		if retry && c.l.now-v.since < verbMax || moves && v.Kind == VerbDrain {
			again = append(again, v)
			continue
		}
		c.answer(v, Answer{Failure: &apierror.Error{Code: code, Text: "checkpoint abandoned: " + reason}})
	}
	c.wanted = append(again, c.wanted...)
	defer c.followRunning() // the job may have been resumed only for this checkpoint
	if c.unproven() && !retry {
		c.finish(scheduler.End{Code: job.ExitUsage, Reason: "it cannot be checkpointed (--preflight): " + scheduler.Plain(reason)})
		return
	}
	if leaves && !moves && (!retry || c.j.Exposed() != "") {
		c.stays("it cannot be checkpointed: " + scheduler.Plain(reason))
	}
	if c.j.Spec.CkptInterval > 0 || len(c.wanted) > 0 || c.unproven() || leaves {
		c.schedule.at = c.l.now + c.schedule.delay
	}
	if moves && !c.wantsCheckpoint() {
		c.schedule.at = c.l.now
	}
}

// unproven reports whether a job with --preflight has no checkpoint yet. Its first
// one begins at once, and decides whether the job may go on.
func (c *conductor) unproven() bool { return c.j.Spec.Preflight && c.j.Newest() == nil }

// hasty is the longest wait after a checkpoint that failed for a transient cause, such as a connection that
// was being set up.
const hasty = 4 * time.Second

// longestDelay bounds the wait after a failed checkpoint that stalled the ranks for the duration stood. It
// allows ten times the stall, so that ranks are frozen for at most a tenth of the time when checkpoints keep
// failing; for half of it if they wait for minutes, as the job is unprotected meanwhile.
func (c *conductor) longestDelay(retry bool, stood time.Duration) time.Duration {
	d := c.l.cfg.CkptRetryMax
	if i := c.j.Spec.CkptInterval; i > 0 {
		d = min(d, max(i, c.l.cfg.CkptRetry))
	}
	if retry {
		d = min(d, hasty)
	}
	return max(d, stood, min(10*stood, c.l.cfg.CkptRetryMax))
}

// voidCheckpoint abandons a checkpoint in the log, the pods and the nodes that got
// copies.
func (c *conductor) voidCheckpoint(r *checkpoint, reason string, passing bool) {
	r.scope.over = true
	c.ckpt = nil
	if r.epoch == 0 {
		return
	}
	c.abandon(r.attempt, scheduler.Abandon{Epoch: r.epoch, Reason: reason, Passing: passing, Live: r.move != nil})
	for p := range c.j.Pods {
		if im := r.images[job.PodIndex(p)]; im != nil {
			for _, n := range im.tried {
				c.l.emit(Drop{Node: n, Job: c.id, Epoch: r.epoch})
			}
		}
	}
}

// tell repeats a commit or an abandon until every pod has received it. No checkpoint begins until then,
// because a pod that has not received it would refuse. done is told whether all accepted.
func (c *conductor) tell(ph phase, done func(all bool)) {
	ph.scope, ph.limit, ph.forever, ph.again = c.scope, c.l.cfg.SealMax, true, true
	pods := c.pods()
	c.telling += len(pods)
	left, all := len(pods), true
	for _, p := range pods {
		c.call(ph, p, func(d Done) {
			c.telling--
			all = all && d.Failure == nil
			if left--; left == 0 {
				done(all)
			}
		})
	}
}

// abandon tells the log and the pods that a checkpoint is abandoned.
func (c *conductor) abandon(attempt uint64, cmd scheduler.Abandon) {
	cmd.Job = c.id
	c.l.propose(c.scope, scheduler.Command{Abandon: &cmd}, func(Done) {})
	c.tell(phase{op: podapi.OpAbandon, attempt: attempt, epoch: cmd.Epoch}, func(bool) {})
}

// dropCheckpoint forgets a checkpoint when the job's mode changes. The log has abandoned it already, and the
// pods learn of that from the next op. Verbs wait until the job runs again.
func (c *conductor) dropCheckpoint(reason string) {
	r := c.ckpt
	if r == nil {
		return
	}
	r.scope.over = true
	c.ckpt = nil
	if c.j.State.Final() {
		c.wanted = append(r.verbs, c.wanted...)
		c.refuseWanted(reason)
		return
	}
	c.wanted = append(r.verbs, c.wanted...)
}

// refuseWanted answers the verbs that will never get a checkpoint.
func (c *conductor) refuseWanted(reason string) {
	for _, v := range c.wanted {
		c.answer(v, Answer{Failure: &apierror.Error{Code: apierror.Refused, Text: reason}})
	}
	c.wanted = nil
}

// moreCheckpoints begins another checkpoint for verbs that came during the last.
func (c *conductor) moreCheckpoints() {
	if len(c.wanted) > 0 {
		c.schedule.at = c.l.now
	}
}
