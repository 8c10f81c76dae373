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

// move takes pods off drained nodes while the job runs:
//
//	rounds of memory to the standbys -> live epoch: freeze, capture, stay frozen
//	-> last difference, and the image of the rest -> log -> recovery in which nobody goes back
//
// Up to the log's entry a failure leaves the job running where it is; the move is tried again, and in the end
// the pods leave after a checkpoint. From the entry on a failure leads to an ordinary recovery.
type move struct {
	scope  *scope
	moves  []scheduler.Move
	begun  time.Duration // when the first round did; 0 while the move waits for copies of images
	limit  time.Duration // of one transfer
	rounds int
	sent   map[job.PodIndex]int64 // in the last round, for the pods that take part in the next

	froze time.Duration
	ms    map[string]float64 // for the bill
}

const (
	// movesMax is how many times a move is begun before the pods leave from a checkpoint instead.
	movesMax = 3
	// roundsMax bounds the rounds before the job is stopped. They end earlier for a pod that has little left
	// to send, or whose difference has stopped shrinking.
	roundsMax   = 4
	roundsUntil = 8 << 20
	// recent is the age up to which a job without periodic checkpoints falls back on its last if a move fails.
	recent = 5 * time.Minute
)

// saved is when an epoch was committed, on the clock of this leader.
type saved struct {
	epoch job.Epoch
	at    time.Duration
}

// mayMove reports whether pods can leave without a rollback.
func (c *conductor) mayMove() bool {
	e := c.j.Newest()
	c.departs() // it starts the count again for other pods
	if !c.l.cfg.Standby || c.j.Whole() != e || c.leaving.moves >= movesMax || len(c.l.st.Moves(c.j)) == 0 {
		return false
	}
	if e == nil {
		return c.leaving.due && c.j.StartsAgain()
	}
	at, known := c.freezeAt[e.Epoch]
	if !known {
		at, known = c.inherited.at, c.inherited.epoch == e.Epoch
	}
	return c.leaving.due || c.j.Interval() > 0 && c.j.Missed == 0 || known && c.l.now-at < recent
}

// wantsCheckpoint reports whether a verb waits that a move would not answer.
func (c *conductor) wantsCheckpoint() bool {
	return slices.ContainsFunc(c.wanted, func(v Verb) bool { return v.Kind != VerbDrain })
}

// beginMove begins a move in place of a checkpoint, if that is all that the checkpoint would be for.
func (c *conductor) beginMove() bool {
	_, now := c.departs()
	if c.wantsCheckpoint() || !now && !c.leaving.due && len(c.wanted) == 0 || !c.mayMove() {
		return false
	}
	c.leaving.moves++
	c.leaving.due, c.schedule.at = false, 0
	m := &move{scope: &scope{}, moves: c.l.st.Moves(c.j), sent: map[job.PodIndex]int64{}, ms: map[string]float64{}}
	for _, mv := range m.moves {
		bytes := c.leaving.bytes
		if e := c.j.Newest(); e != nil {
			bytes = max(bytes, e.Images[mv.Pod].Bytes)
		}
		m.limit = max(m.limit, c.l.cfg.RestoreMax+job.ReadingMax(bytes))
		m.sent[mv.Pod] = 0
	}
	c.move = m
	c.heal()
	c.moveOn()
	return true
}

// moveOn gives up a move whose plan no longer holds, and begins its rounds once the last checkpoint does not
// depend on the drained nodes any more, as these may be switched off right afterwards.
func (c *conductor) moveOn() {
	m := c.move
	switch {
	case m == nil, c.ckpt != nil && c.ckpt.epoch == 0: // an epoch cannot be abandoned before it has its number
	case !slices.Equal(m.moves, c.l.st.Moves(c.j)):
		c.failMove(m, "the ranks no longer go to the same nodes", true)
	case c.ckpt == nil && c.wantsCheckpoint(): // it may be the last before a time limit
		c.failMove(m, "a checkpoint was asked for, and comes first", true)
		c.schedule.at, c.schedule.delay = c.l.now, 0
	case m.begun > 0 || c.warming > 0 || c.heals():
	case c.j.Newest() != nil && slices.ContainsFunc(c.j.Newest().Images, func(im scheduler.PodImage) bool { return c.l.st.Lasting(im.Holders) == 0 }):
		c.failMove(m, "the last checkpoint is only on drained nodes", false)
	default:
		m.begun = max(c.l.now, 1)
		c.round(m)
	}
}

// round carries what has changed to the standbys, while the ranks run.
func (c *conductor) round(m *move) {
	left := len(m.sent)
	if m.rounds++; left == 0 || m.rounds > roundsMax {
		c.stopForMove(m)
		return
	}
	for _, mv := range m.moves {
		before, goesOn := m.sent[mv.Pod]
		if !goesOn {
			continue
		}
		a := Standby{Pod: mv.Pod, From: c.j.Pods[mv.Pod].Node, Most: before * 3 / 4}
		c.standby(m.scope, mv.To, c.l.cfg.CopyMax+m.limit, a, func(d Done) {
			if d.Failure != nil {
				c.failCarry(m, mv, d.Failure)
				return
			}
			if m.sent[mv.Pod] = reply(d).Bytes; reply(d).Bytes < roundsUntil {
				delete(m.sent, mv.Pod)
			}
			if left--; left == 0 {
				c.round(m)
			}
		}).again = true
	}
}

func (c *conductor) failCarry(m *move, mv scheduler.Move, f *apierror.Error) {
	c.failMove(m, fmt.Sprintf("memory of %s to %s: %s", c.podText(mv.Pod), mv.To.Node, f.Text), f.Repeatable())
}

// stopForMove begins the live epoch.
func (c *conductor) stopForMove(m *move) {
	if c.stands() != "" || c.suspend.sending || c.busy || len(c.bad)+len(c.gone) > 0 {
		c.failMove(m, "the ranks do not run", true)
		return
	}
	m.ms["ahead"] = ms(c.l.now - m.begun)
	c.beginEpoch(nil, m)
}

// stillFor completes a request of a live epoch. The ranks stand until the log has decided, or for this long.
func (c *conductor) stillFor(r *checkpoint, q *podapi.PhaseRequest) {
	q.Live, q.DeadlineMS = true, (2*c.lastLimit(r) + c.l.cfg.ProposeMax + slack).Milliseconds()
}

// lastLimit bounds each transfer for which the job stands.
func (c *conductor) lastLimit(r *checkpoint) time.Duration {
	return max(r.move.limit, c.l.cfg.RestoreMax+job.ReadingMax(r.kept))
}

// sendLast carries the last difference of the pods that move, and beside it the images of all else that they have.
func (c *conductor) sendLast(r *checkpoint) {
	m, left := r.move, 2*len(r.move.moves)
	m.froze, m.ms["freeze"] = r.froze, ms(c.l.now-r.froze)
	begun := c.l.now
	arrived := func(mv scheduler.Move, d Done) {
		if d.Failure != nil {
			c.failCarry(m, mv, d.Failure)
		} else if left--; left == 0 {
			m.ms["send"] = ms(c.l.now - begun)
			c.proposeMove(r)
		}
	}
	write := phase{op: podapi.OpWrite, scope: r.scope, attempt: r.attempt, epoch: r.epoch, limit: c.lastLimit(r)}
	write.fill = func(_ job.PodIndex, q *podapi.PhaseRequest) { c.stillFor(r, q) }
	r.phase = podapi.OpWrite
	for _, mv := range m.moves {
		from := c.j.Pods[mv.Pod].Node
		c.standby(r.scope, mv.To, c.lastLimit(r), Standby{Pod: mv.Pod, From: from, Epoch: r.epoch}, func(d Done) { arrived(mv, d) })
		c.call(write, mv.Pod, func(d Done) {
			w := reply(d).Written
			if d.Failure == nil && w == nil {
				d.Failure = &apierror.Error{Code: apierror.Impossible, Text: "the reply does not list what was written"}
			}
			if d.Failure != nil {
				arrived(mv, d)
				return
			}
			r.images[mv.Pod] = &imageCopies{pod: mv.Pod, written: *w, tried: []job.NodeID{from, mv.To.Node}}
			cl := c.copyTo(r.scope, r.epoch, mv.Pod, []job.NodeID{from}, mv.To.Node, *w, false, func(d Done) { arrived(mv, d) })
			cl.work = c.headway.ofCopy(diskWork{mv.Pod, mv.To.Node}, r.epoch, c.lastLimit(r))
			cl.until, cl.tries = c.l.now+c.lastLimit(r), c.l.now+standbyTries
		}).tries = c.l.now + standbyTries
	}
}

// proposeMove has the log decide. If it accepts, the conductor's mode changes, and recover goes on.
func (c *conductor) proposeMove(r *checkpoint) {
	r.phase = "commit-log"
	cmd := scheduler.Recover{
		Job: c.id, Incarnation: c.inc, Why: scheduler.WhyDrained, Cause: "drained " + job.NodeList(c.l.st.DrainedNodes(c.j)),
		Live: &scheduler.Live{Epoch: r.epoch, Moves: r.move.moves},
	}
	c.moved = r.move
	c.l.propose(r.scope, scheduler.Command{Recover: &cmd}, func(d Done) {
		if d.Failure != nil {
			c.failMove(r.move, d.Failure.Text, true)
		}
	})
}

// failMove gives a move up; the ranks go on where they are. retry says that the cause may be transient.
func (c *conductor) failMove(m *move, reason string, retry bool) {
	if c.move != m {
		return
	}
	c.dropMove()
	if r := c.ckpt; r != nil {
		c.voidCheckpoint(r, reason, true)
	}
	if !retry {
		c.leaving.moves = movesMax
	}
	e := scheduler.Event{Name: "move.abandoned", Job: c.id, Data: map[string]any{"reason": reason}}
	c.l.propose(c.scope, scheduler.Command{Note: &scheduler.Note{Event: e}}, func(Done) {})
	c.schedule.delay = c.l.cfg.CkptRetry
	c.schedule.at = c.l.now + c.schedule.delay
	c.followRunning()
}

// dropMove forgets the move under way. Its standbys end when the log has no use for them.
func (c *conductor) dropMove() {
	if m := c.move; m != nil {
		m.scope.over, c.move = true, nil
	}
}

// recoverLive begins the recovery of a move. The old pods are stopped like the others, which is fence enough
// for the release; their end may take as long as it does to free their memory.
func (c *conductor) recoverLive() {
	r := c.rec
	c.leaving.moves = movesMax // if the pods end up where they were, another move would only repeat that
	r.files.unchecked = false
	if m := c.moved; m != nil {
		for k, v := range m.ms {
			r.ms[k] = v
		}
		r.stood = m.froze
	}
	c.stopSurvivors(func() {})
	stop := c.recoveryPhase(podapi.OpStop, func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Lost = r.r.LostPods() })
	for _, o := range r.r.Old {
		c.callAt(stop, o.Pod, o.Place.Node, func(d Done) {
			r.halted[o] = d.Failure == nil
			c.killPod(o, func(Done) { r.killed[o] = true }).always = true
		}).tries = c.l.now + c.l.cfg.Lease
		c.build(o.Pod, func() {
			r.ready = append(r.ready, o.Pod)
			c.restoreReady()
		})
	}
}

// afterMove plans the next checkpoint as if the job had not stopped, and deletes the images of the live epoch.
func (c *conductor) afterMove(rec *recovery) {
	if rec == nil || rec.r.Live == 0 {
		return
	}
	for _, lp := range rec.r.Lost {
		c.l.emit(Drop{Node: lp.From, Job: c.id, Epoch: rec.r.Live})
		c.l.emit(Drop{Node: lp.To, Job: c.id, Epoch: rec.r.Live})
	}
	if at, ok := c.freezeAt[rec.r.Epoch]; ok && c.mode == running && len(c.wanted) == 0 {
		c.planAfter(at)
		c.hurry()
	}
}
