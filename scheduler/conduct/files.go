package conduct

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// filesStep is a recovery's progress in rolling back the job's files. They are rolled back only when nothing
// can write them: every survivor is stopped, and every former build of a lost pod is known dead, as it may
// share a directory with the others. All pods take part, rebuilt ones too, since some files may exist only on
// their nodes.
type filesStep struct {
	still   bool          // the survivors are stopped
	unbuilt int           // lost pods without a supervisor
	loading int           // pods that have not answered OpLoad yet
	since   time.Duration // since when only the fence is missing, 0 = not yet
	asked   bool
	ask     phase // how OpFiles was sent
	done    bool  // also set when no files are rolled back

	// A restart changes no file and restores no pod until all pods have checked their inputs.
	unchecked, checking bool
}

// loadEarly has pods restore their memory if their files have to wait for the fence.
func (c *conductor) loadEarly(pods ...job.PodIndex) {
	if f := &c.rec.files; f.done || f.asked || c.rec.r.Live != 0 || c.fenced() {
		return
	}
	for _, p := range pods {
		c.load(p, func() {})
	}
}

// load has a pod begin to restore its memory. A pod that fails to is only slower afterwards, so failures are
// left to the ops that follow.
func (c *conductor) load(p job.PodIndex, answered func()) {
	f, ph := &c.rec.files, c.recoveryPhase(podapi.OpLoad, nil)
	ph.limit, ph.again = c.l.cfg.Lease, false
	f.loading++
	c.call(ph, p, func(Done) {
		f.loading--
		answered()
	})
}

// filesOn has the pods roll back the files as soon as that is safe.
func (c *conductor) filesOn() {
	r := c.rec
	f := &r.files
	if f.asked || !f.still || f.unbuilt > 0 || f.loading > 0 {
		return
	}
	if f.since == 0 {
		f.since = c.l.now
	}
	if !c.fenced() {
		return
	}
	f.asked = true
	r.ms["fence"] = ms(c.l.now - f.since)
	begun, claim := c.l.now, c.claim()
	ph := c.recoveryPhase(podapi.OpFiles, func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Claim, q.OnConflict = claim, r.r.OnConflict })
	ph.limit = c.l.cfg.FilesMax
	f.ask = ph
	c.all(ph, c.pods(), func(_ job.PodIndex, rep *podapi.PhaseReply) {
		r.bill(rep)
		c.wroteFiles = c.wroteFiles || rep.Wrote
	}, func(p job.PodIndex, fail *apierror.Error) {
		c.failFiles(p, "files", fail)
	}, func() {
		f.done = true
		r.ms["files"] = ms(c.l.now - begun)
		r.stopped = c.l.now // rollback time counts from here
		c.rollback()
		c.restoreReady()
	})
}

// checkInputs has the pods of a restart check the files that their ranks read, once all have their images.
func (c *conductor) checkInputs() {
	r := c.rec
	f := &r.files
	if f.checking || f.loading > 0 || len(r.ready) < len(r.r.Lost) {
		return
	}
	f.checking = true
	ph := c.recoveryPhase(podapi.OpInputs, func(_ job.PodIndex, q *podapi.PhaseRequest) { q.OnConflict = r.r.OnConflict })
	ph.limit = c.l.cfg.FilesMax
	c.all(ph, r.r.LostPods(), func(job.PodIndex, *podapi.PhaseReply) {}, func(p job.PodIndex, fail *apierror.Error) {
		c.failFiles(p, "inputs", fail)
	}, func() {
		f.unchecked = false
		c.restoreReady()
	})
}

// failFiles stops the job if a pod refuses its files: they were changed, or there is no room to roll them back. After
// any other failure the pod is lost.
func (c *conductor) failFiles(p job.PodIndex, what string, fail *apierror.Error) {
	if fail.Exit != job.ExitConflict {
		c.lose(p, c.rec.r.IsLost(p), what, fail)
		return
	}
	noSpace := fail.Code == apierror.NoSpace
	if c.rec.refused = true; c.j.Newest() == nil {
		c.finish(scheduler.End{Code: fail.Exit, NoSpace: noSpace, Reason: "not started again after a loss before its first checkpoint (check the files that it has left before you run it again): " + fail.Text})
		return
	}
	hint := ""
	if noSpace {
		hint = c.j.Label().Hint(" with `lam restart %v`", c.id)
	}
	c.finish(scheduler.End{Code: fail.Exit, Keep: true, NoSpace: noSpace, Reason: fmt.Sprintf(
		"not restarted%s: %s: %s", advice(fail, "choose --keep-changed or --set-aside-changed, or start afresh"), c.podText(p), fail.Text+hint)})
}

// advice returns the user's choices about changed files, unless only the text of the pod's refusal says what to do.
func advice(fail *apierror.Error, choices string) string {
	if fail.Code == apierror.Refused || fail.Code == apierror.NoSpace {
		return ""
	}
	return " (" + choices + ")"
}

// afterFiles calls then once no pod is rolling back files any more. The job has ended meanwhile, but killing
// a pod in the middle would leave some files old and others new, and removing the journals then would lose
// data that exists only in them.
func (c *conductor) afterFiles(r *recovery, then func()) {
	left := len(c.pods())
	if r == nil || !r.files.asked || r.files.done || left == 0 {
		then()
		return
	}
	ph := r.files.ask
	ph.scope, ph.again = c.scope, false // a pod that refuses has not begun
	for _, p := range c.pods() {
		place := c.where(p)
		c.call(ph, p, func(Done) { // gets the answer to the first request, once that is ready
			if left--; left == 0 {
				then()
			}
		}).gone = func() bool { return !c.l.st.IsAlive(place) }
	}
}

// claim returns a globally unique name for this attempt to roll back files. The numbers can recur in another
// cluster, but the address of a newly built pod cannot.
func (c *conductor) claim() string {
	mac := strings.ReplaceAll(c.j.Pods[0].MAC, ":", "")
	return fmt.Sprintf("%d-%d-%d-%s", c.inc, c.l.term, c.attempt, mac)
}

// restoreReady restores the lost pods that only wait for the files.
func (c *conductor) restoreReady() {
	r := c.rec
	if !r.files.done || r.files.unchecked {
		return
	}
	// Once the job itself holds no other locks than those of the epoch, whoever has one of theirs is an outsider.
	// That cannot be told after the loss of a node, whose locks a file server keeps for a while.
	c.locked = c.locked && !slices.ContainsFunc(r.r.Old, func(o scheduler.OldPod) bool { return !c.l.st.IsAlive(o.Place) })
	c.locked = c.locked && r.r.Live != 0 // survivors cannot go first; in a move they have only those locks
	if c.locked && slices.ContainsFunc(r.r.Old, func(o scheduler.OldPod) bool { return !r.killed[o] }) {
		return
	}
	if !r.together || len(r.ready) < len(r.r.Lost) {
		return
	}
	r.together = false
	rollBackSurvivors(c)
	ready := r.ready
	r.ready = nil
	for _, p := range ready {
		c.restore(p)
	}
}
