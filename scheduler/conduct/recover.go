package conduct

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// recovery is a return to an epoch under way:
//
//	survivors:  stop all -> rollback                       \
//	lost pods:  kill old builds -> start pod, stage image   >  barrier, fence -> release all -> log
//	            -> restore                                 /
//
// If files are rolled back with the job, that happens before any rollback or restore of a pod, since those
// open the files. Meanwhile pods load their memory (files.go).
//
// Pods never resume by themselves in between. After any failure the leader proposes
// a new recovery with all losses so far, in a new incarnation. A new leader does the
// same when it finds a recovery under way.
type recovery struct {
	r        *scheduler.Recovery
	begun    time.Duration
	stopped  time.Duration
	reading  time.Duration             // how long a slow disk takes for the largest image
	freeing  time.Duration             // how long the kernel may take to free the memory of the largest pod
	killed   map[scheduler.OldPod]bool // old builds on living nodes that are gone
	halted   map[scheduler.OldPod]bool // in a move: those that are stopped for good
	stood    time.Duration             // in a move: since when the ranks stand
	outcome  *scheduler.Recovered      // from the release until the log is told
	building map[job.PodIndex]bool     // supervisors asked for
	books    map[job.PodIndex]string   // PhaseReply.BookSum of the survivors
	files    filesStep
	ready    []job.PodIndex // lost pods to restore once the files are back
	together bool           // the survivors are to roll back when the lost pods are restored
	left     int            // pods that are not whole yet
	whole    time.Duration  // when all were
	released bool           // the release was sent
	refused  bool           // a pod cannot be restored, as its inputs have changed
	ms       map[string]float64
	notes    []job.Note // of the pods
}

// began reports whether this recovery needs the supervisor of p: that of a
// survivor, or one that it started.
func (r *recovery) began(p job.PodIndex) bool { return r != nil && (!r.r.IsLost(p) || r.building[p]) }

// recover begins to carry out the record's recovery. A recovery that an earlier leader began starts over,
// since the progress of its pods is unknown.
func (c *conductor) recover(adopted bool) {
	if adopted && c.mode == recovering {
		c.redo(scheduler.Recover{Why: scheduler.WhyRedo, Cause: c.j.Recovery.Cause + " (again: the leader was lost)"})
		return
	}
	c.l.attempt++
	c.attempt = c.l.attempt
	r := &recovery{
		r: c.j.Recovery, begun: c.l.now, killed: map[scheduler.OldPod]bool{}, halted: map[scheduler.OldPod]bool{},
		building: map[job.PodIndex]bool{}, books: map[job.PodIndex]string{}, left: len(c.j.Pods), ms: map[string]float64{},
	}
	r.files = filesStep{done: !c.j.Spec.Undoes(), unbuilt: len(r.r.Lost)}
	r.files.unchecked = r.r.OnConflict != job.ConflictLeave && r.r.Epoch > 0 && len(r.r.Lost) > 0
	if e := c.j.Find(r.r.Epoch); e != nil {
		for _, im := range e.Images {
			r.reading = max(r.reading, job.ReadingMax(im.Bytes))
			r.freeing = max(r.freeing, kernelTime(im.Bytes))
		}
	}
	c.rec = r
	r.ms["detect"] = r.r.DetectMS
	if c.l.decided > 0 && c.l.now-c.l.decided < c.l.cfg.ProposeMax {
		r.ms["agree"] = ms(c.l.now - c.l.decided)
	}
	if r.r.Live != 0 {
		c.recoverLive()
		return
	}
	c.stopSurvivors(c.replaceLost) // running ranks would see the old builds end
}

// replaceLost ends the old builds of the lost pods. It begins the new ones, unless a pod still waits for a node.
func (c *conductor) replaceLost() {
	c.killOld()
	if c.mode == waiting {
		return
	}
	for _, lp := range c.rec.r.Lost {
		if c.rec.r.Epoch == 0 {
			c.stageEmpty(lp.Pod)
		} else {
			c.stage(lp)
		}
	}
}

// stageEmpty is stage for a job that starts again. There is no image: the release starts the ranks.
func (c *conductor) stageEmpty(p job.PodIndex) {
	c.killHere(p, func() {
		c.build(p, func() {
			c.rec.ready = append(c.rec.ready, p)
			c.restoreReady()
		})
	})
}

// rollbackTries is the attempt of a recovery from which a failed rollback has all pods rebuilt: the others
// are likely to fail, too, as ranks in containers do.
const rollbackTries = 3

// lose asks for a recovery that counts pod p among the lost.
func (c *conductor) lose(p job.PodIndex, move bool, what string, f *apierror.Error) {
	r := scheduler.Recover{Pods: []job.PodIndex{p}, Why: scheduler.WhyRedo, Cause: fmt.Sprintf("%s: %s: %s", what, c.podText(p), f.Text)}
	if move {
		r.Move = r.Pods
	}
	// A step that has ended since the epoch is missing in all its pods. To find them one by one would use up
	// the attempts of the recovery.
	if c.rec.r.Live != 0 && !c.rec.r.IsLost(p) { // it still has the epoch on disk in its memory
		r.Pods, r.Move = nil, nil
	} else if c.j.Spec.Script != nil && !c.rec.r.IsLost(p) {
		r.Pods, r.Cause = c.pods(), "the script cannot be rolled back in place, and is rebuilt on all nodes"
	} else if what == "rollback" && c.rec.r.Tries >= rollbackTries {
		r.Pods = c.pods()
	}
	c.redo(r)
}

func (c *conductor) recoveryPhase(op podapi.Op, fill func(job.PodIndex, *podapi.PhaseRequest)) phase {
	r := c.rec.r
	return phase{op: op, scope: c.scope, attempt: c.attempt, epoch: cmp.Or(r.Live, r.Epoch), live: r.Live != 0, limit: c.l.cfg.RestoreMax, again: true, fill: fill}
}

// returnPhase is recoveryPhase for an op that reads a whole image, or may have to.
func (c *conductor) returnPhase(op podapi.Op, fill func(job.PodIndex, *podapi.PhaseRequest)) phase {
	ph := c.recoveryPhase(op, fill)
	ph.limit += c.rec.freeing
	if op == podapi.OpRestore {
		ph.limit += job.LocksOutlive
	}
	return ph
}

func (c *conductor) survivors() []job.PodIndex {
	return slices.DeleteFunc(c.pods(), c.rec.r.IsLost)
}

// stopSurvivors stops the surviving pods, and rolls them back unless a lost pod
// still waits for a node. stopped is called in between.
func (c *conductor) stopSurvivors(stopped func()) {
	r := c.rec
	lost := r.r.LostPods()
	fill := func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Lost = lost }
	stop := c.recoveryPhase(podapi.OpStop, fill)
	stop.limit += r.freeing   // it ends the forks of a checkpoint under way
	var failed []job.PodIndex // their ranks have seen the loss
	c.all(stop, c.survivors(), func(p job.PodIndex, rep *podapi.PhaseReply) {
		r.books[p] = rep.BookSum
		if len(rep.LostRanks) > 0 && c.j.Spec.Script == nil {
			failed = append(failed, p)
		} else if len(rep.LostRanks) > 0 {
			c.lose(p, false, "stop", &apierror.Error{Text: fmt.Sprintf("ranks %v are lost", rep.LostRanks)})
		}
	}, func(p job.PodIndex, f *apierror.Error) {
		c.lose(p, false, "stop", f)
	}, func() {
		if len(failed) > 0 { // all at once: one by one, they would use up the attempts
			c.redo(scheduler.Recover{Pods: failed, Why: scheduler.WhyRedo, Cause: "ranks on other nodes have ended since the checkpoint, and are rebuilt, too"})
			return
		}
		r.stopped = c.l.now
		r.ms["stop"] = ms(r.stopped - r.begun)
		stopped()
		r.files.still = c.mode == recovering
		if r.files.still && r.files.done {
			c.rollback()
		} else if r.files.still {
			c.loadEarly(c.survivors()...)
		}
	})
}

// rollback rolls the survivors back once the lost pods are ready, as all make their connections together.
func (c *conductor) rollback() {
	c.rec.together = true
	c.restoreReady()
}

func rollBackSurvivors(c *conductor) {
	r := c.rec
	c.all(c.returnPhase(podapi.OpRollback, c.tellBook()), c.survivors(), func(p job.PodIndex, rep *podapi.PhaseReply) {
		if len(rep.LostRanks) > 0 {
			c.lose(p, false, "rollback", &apierror.Error{Text: fmt.Sprintf("ranks %v could not be put back", rep.LostRanks)})
			return
		}
		c.podWhole("rollback", r.stopped, rep)
	}, func(p job.PodIndex, f *apierror.Error) {
		c.lose(p, false, "rollback", f)
	}, func() {})
}

// killOld kills former builds of lost pods on living nodes.
func (c *conductor) killOld() {
	for _, o := range c.rec.r.Old {
		if !c.l.st.IsAlive(o.Place) || o.Place == c.where(o.Pod) && c.mode != waiting {
			continue // fenced with its node, or killed by stage
		}
		c.killPod(o, func(Done) { c.rec.killed[o] = true }).always = true
	}
}

// killPod kills the former builds of a lost pod on a living node.
func (c *conductor) killPod(o scheduler.OldPod, done func(Done)) *call {
	upTo := c.inc - 1
	return c.l.request(c.scope, 0, c.l.cfg.KillMax, func(ref Ref, timeout time.Duration) Action {
		return KillPod{Ref: ref, Job: c.id, Pod: o.Pod, Node: o.Place.Node, UpTo: upTo, Timeout: timeout}
	}, done)
}

// killHere kills a former build of p on the node where p is rebuilt; if that fails, p is moved. A node
// waits only some seconds for the end of a pod, so it is asked again while a large one may still be ending.
func (c *conductor) killHere(p job.PodIndex, gone func()) {
	r, here := c.rec, scheduler.OldPod{Pod: p, Place: c.where(p)}
	kill := c.killPod(here, func(d Done) {
		if d.Failure != nil {
			c.lose(p, true, "kill", d.Failure)
			return
		}
		r.killed[here] = true
		gone()
	})
	if r.freeing > 0 {
		kill.patient = c.l.now + c.l.cfg.KillMax + r.freeing
	}
}

// stage rebuilds a lost pod. It copies the image to the new node and checks it,
// and meanwhile kills a former build there and starts an empty pod; then the ranks
// are restored.
func (c *conductor) stage(lp scheduler.LostPod) {
	r := c.rec
	im := c.j.Find(r.r.Epoch).Images[lp.Pod]
	held := slices.Contains(im.Holders, lp.To)
	left, loads := 2, false
	ready := func() {
		if left--; left == 0 {
			r.ready = append(r.ready, lp.Pod)
			if !loads {
				c.loadEarly(lp.Pod)
			}
			c.restoreReady()
		}
	}
	c.killHere(lp.Pod, func() {
		c.build(lp.Pod, func() {
			if loads = held && left > 1; loads { // beside the check: no rank runs before it ends, and a load verifies what it reads
				c.load(lp.Pod, ready)
				return
			}
			ready()
		})
	})
	c.copyTo(c.scope, r.r.Epoch, lp.Pod, im.Holders, lp.To, im.Written, true, func(d Done) {
		if d.Failure != nil && d.Failure.Code == apierror.NoCopy {
			c.noImage(lp.Pod, d)
			return
		}
		c.damaged(r.r.Epoch, lp.Pod, d.Damaged)
		if d.Failure != nil {
			c.lose(lp.Pod, true, "image", d.Failure)
			return
		}
		r.ms["stage"] = max(r.ms["stage"], ms(c.l.now-r.begun))
		if !held {
			c.replicated(r.r.Epoch, lp.Pod, c.where(lp.Pod))
		}
		ready()
	})
}

// noImage asks for a recovery without this image of a pod, of which no intact copy
// is left. The log goes back to an older epoch if one is whole.
func (c *conductor) noImage(p job.PodIndex, d Done) {
	c.redo(scheduler.Recover{
		Pods: []job.PodIndex{p}, Why: scheduler.WhyRedo, Cause: fmt.Sprintf("image: %s: %s", c.podText(p), d.Failure.Text),
		Damaged: &scheduler.Damaged{Epoch: c.rec.r.Epoch, Pod: p, Nodes: d.Damaged},
	})
}

// build starts the supervisor of a lost pod.
func (c *conductor) build(p job.PodIndex, ready func()) {
	r, begun := c.rec, c.l.now
	r.building[p] = true
	c.startPod(p, true, c.l.cfg.RestoreMax, func(d Done) {
		if d.Failure != nil {
			c.lose(p, true, "start", d.Failure)
			return
		}
		r.ms["start"] = max(r.ms["start"], ms(c.l.now-begun))
		r.files.unbuilt--
		ready()
	})
}

// restore brings the ranks of a lost pod back.
func (c *conductor) restore(p job.PodIndex) {
	r, begun := c.rec, c.l.now
	fill := func(_ job.PodIndex, q *podapi.PhaseRequest) {
		q.Book, q.Lost, q.OnConflict = c.book, r.r.LostPods(), r.r.OnConflict
		q.LocksFreed = c.locked
	}
	c.call(c.returnPhase(podapi.OpRestore, fill), p, func(d Done) {
		switch f := d.Failure; {
		case f == nil:
			c.podWhole("restore", begun, reply(d))
		case f.Exit == job.ExitConflict && r.r.Epoch == 0 && r.r.Live == 0:
			c.finish(scheduler.End{Code: f.Exit, Reason: "not started again after a loss before its first checkpoint (run it again to use the new files): " + f.Text})
		case f.Exit == job.ExitConflict:
			r.refused = true
			choices := advice(f, "put the old files back"+c.j.Label().Hint(" and run `lam restart %v`", c.id)+", or add --keep-changed")
			c.finish(scheduler.End{Code: f.Exit, Keep: true, NoSpace: f.Code == apierror.NoSpace, Reason: fmt.Sprintf("not resumed from epoch %d%s: %s: %s", r.r.Epoch, choices, c.podText(p), f.Text)})
		default:
			c.lose(p, true, "restore", f)
		}
	})
}

// podWhole counts a pod that is back at the epoch.
func (c *conductor) podWhole(what string, begun time.Duration, rep *podapi.PhaseReply) {
	r := c.rec
	r.ms[what] = max(r.ms[what], ms(c.l.now-begun))
	r.bill(rep)
	if r.left--; r.left == 0 {
		r.whole = c.l.now
	}
}

// bill adds what a pod says of its phases: the slowest pod counts.
func (r *recovery) bill(rep *podapi.PhaseReply) {
	for k, v := range rep.TimesMS {
		r.ms[k] = max(r.ms[k], v)
	}
	r.notes = scheduler.WorstNotes(r.notes, rep.Notes)
}

// fenced reports whether no former build of a lost pod can ever run again.
func (c *conductor) fenced() bool { return c.oldGone(c.rec.halted) }

// oldGone reports whether every former build of a lost pod, except those given, is known dead.
func (c *conductor) oldGone(except map[scheduler.OldPod]bool) bool {
	all := true
	for _, o := range c.rec.r.Old {
		if !except[o] && !c.rec.killed[o] && !c.l.guard.fenced(o.Place) {
			all = false // keep checking the others, so that the guard sets timers for them
		}
	}
	return all
}

// recoverOn releases the pods once all are whole and every former build of a
// lost pod is known dead.
func (c *conductor) recoverOn() {
	r := c.rec
	if r != nil && r.outcome != nil && c.oldGone(nil) {
		c.l.propose(c.scope, scheduler.Command{Recovered: r.outcome}, func(Done) {})
		r.outcome = nil
	}
	if r == nil || r.released || c.busy {
		return
	}
	if r.files.unchecked {
		c.checkInputs()
		return
	}
	if !r.files.done {
		c.filesOn()
		return
	}
	if c.restoreReady(); r.left > 0 || !c.fenced() {
		return
	}
	r.released, c.locked = true, false
	r.ms["fence"] += ms(c.l.now - r.whole)
	sent := c.l.now
	still := c.stands() != ""
	c.suspend.ever = c.suspend.ever || still
	fill := func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Suspended = still }
	c.all(c.recoveryPhase(podapi.OpRelease, fill), c.pods(), func(_ job.PodIndex, rep *podapi.PhaseReply) {
		r.bill(rep)
	}, func(p job.PodIndex, f *apierror.Error) {
		c.lose(p, false, "release", f)
	}, func() {
		r.ms["release"], c.releasedAt = ms(c.l.now-sent), c.l.now
		r.ms["total"] = ms(c.l.now-r.begun) + r.ms["agree"]
		if at, ok := c.freezeAt[r.r.Epoch]; ok {
			r.ms["lost_work"] = max(0, ms(r.begun-at)-r.ms["detect"])
		}
		if r.r.Live != 0 {
			r.ms["total"], r.ms["lost_work"] = ms(c.l.now-cmp.Or(r.stood, r.begun)), 0
		}
		r.outcome = &scheduler.Recovered{Job: c.id, Incarnation: c.inc, MS: r.ms, Notes: r.notes, Wrote: c.wroteFiles}
	})
}
