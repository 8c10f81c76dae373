package conduct

import (
	"fmt"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/job"
)

// filesStep is where a recovery is with the files that go back with the job. They do so
// when nobody writes them: every survivor stands still, and every former build of a lost
// pod is known dead, as it may share a directory with the others. All pods take part,
// rebuilt ones too, since only their nodes may have some of the files.
type filesStep struct {
	still   bool          // the survivors are
	unbuilt int           // lost pods without a supervisor
	loading int           // pods that have not answered OpLoad yet
	since   time.Duration // when only the fence was missing, 0 = not yet
	asked   bool
	ask     phase // how
	done    bool  // also when no files go back
}

// load has pods put their memory back while the fence is waited for. One that does not is only
// slower afterwards, so failures are left to the ops that follow.
func (c *conductor) load(pods ...job.PodIndex) {
	f := &c.rec.files
	if f.done || f.asked || c.fenced() {
		return
	}
	ph := c.recoveryPhase(podapi.OpLoad, nil)
	ph.limit, ph.again = c.l.cfg.Lease, false
	for _, p := range pods {
		f.loading++
		c.call(ph, p, func(Done) { f.loading-- })
	}
}

// filesOn has the pods put the files back as soon as that may be.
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
	ph := c.recoveryPhase(podapi.OpFiles, func(_ job.PodIndex, q *podapi.PhaseRequest) { q.Claim = claim })
	ph.limit = c.l.cfg.FilesMax
	f.ask = ph
	c.all(ph, c.pods(), func(_ job.PodIndex, rep *podapi.PhaseReply) {
		r.bill(rep)
	}, func(p job.PodIndex, fail *apierror.Error) {
		c.lose(p, r.r.IsLost(p), "files", fail)
	}, func() {
		f.done = true
		r.ms["files"] = ms(c.l.now - begun)
		r.stopped = c.l.now // from here on rollbacks count
		c.rollback()
		c.restoreReady()
	})
}

// afterFiles calls then once no pod puts files back any more. The job has ended meanwhile,
// but a pod that is killed in the middle of that leaves some of them old and others new, and
// who removes the journals then loses what is only in there.
func (c *conductor) afterFiles(r *recovery, then func()) {
	left := len(c.pods())
	if r == nil || !r.files.asked || r.files.done || left == 0 {
		then()
		return
	}
	ph := r.files.ask
	ph.scope, ph.again = c.scope, false // one that refuses has not begun
	for _, p := range c.pods() {
		place := c.where(p)
		c.call(ph, p, func(Done) { // the answer to the first request, as soon as there is one
			if left--; left == 0 {
				then()
			}
		}).gone = func() bool { return !c.l.st.IsAlive(place) }
	}
}

// claim names this attempt to put files back, and no other one ever: in another cluster
// the same numbers come again, but no address of a pod that was just built.
func (c *conductor) claim() string {
	mac := strings.ReplaceAll(c.j.Pods[0].MAC, ":", "")
	return fmt.Sprintf("%d-%d-%d-%s", c.inc, c.l.term, c.attempt, mac)
}

// restoreReady restores the lost pods that only wait for the files.
func (c *conductor) restoreReady() {
	r := c.rec
	if !r.files.done {
		return
	}
	ready := r.ready
	r.ready = nil
	for _, p := range ready {
		c.restore(p)
	}
}
