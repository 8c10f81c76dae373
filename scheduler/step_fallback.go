package scheduler

import (
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// target chooses the epoch that a recovery returns to. That is the newest epoch if every lost pod has an
// image of it; survivors have it in memory. Otherwise, or when the newest epoch is doomed, it is the newest
// older epoch that still has every image, and all pods are rebuilt, since no pod keeps an older epoch in
// memory. A nil epoch means that there is none; rec is then the recovery to the newest epoch.
func (t *txn) target(j *Job, l loss) (epoch *Epoch, rec *Recovery) {
	newest := j.Newest()
	if newest == nil { // the job starts again
		if l.live == 0 {
			l.pods = allPods(j)
		}
		return j.recoveryEpoch(0), t.nextRecovery(j, 0, l)
	}
	rec = t.nextRecovery(j, newest.Epoch, l)
	older := j.Whole()
	missing := len(withoutImage(newest, rec)) > 0
	switch {
	case missing && older == nil:
		return nil, rec
	case !missing && l.again && j.beforeDoom() != nil:
		older = j.beforeDoom()
	case !missing:
		return newest, rec
	}
	l.pods = allPods(j)
	rec = t.nextRecovery(j, older.Epoch, l)
	if missing {
		rec.Skipped = max(rec.Skipped, newest.Epoch)
	}
	return older, rec
}

// HidesFailures reports whether the program may be failing already when a checkpoint is taken, and may return to an
// earlier one then: a launcher needs a second or two to end the rest of a failed program, which is not visible from
// outside. Committed output is never taken back.
func (j *Job) HidesFailures() bool {
	return j.Spec.Launcher != "" && j.Spec.Script == nil && j.Spec.Output != job.OutputCommitted
}

// beforeDoom returns the epoch that takes the place of the newest if the job has failed again from that, or nil. It is
// the oldest that is equally safe. It must not have been a fallback already, or a program that fails by itself would
// loop for ever.
func (j *Job) beforeDoom() *Epoch {
	for i := range len(j.Epochs) - 1 {
		if e := &j.Epochs[i]; j.HidesFailures() && e.Epoch > j.FellBack && e.whole() && fewest(e.Images) >= fewest(j.Newest().Images) {
			return e
		}
	}
	return nil
}

// fallBack drops the committed epochs after the one that a recovery returns to: they belong to a part of the
// run that is discarded.
func (t *txn) fallBack(j *Job, to *Epoch, l loss) {
	newest := j.Newest()
	if newest == nil || newest.Epoch == to.Epoch {
		return
	}
	if l.again {
		j.FellBack = to.Epoch
	}
	var gone []job.PodIndex
	for _, im := range newest.Images {
		if len(im.Holders) == 0 {
			gone = append(gone, im.Pod)
		}
	}
	lacking := ""
	if len(gone) > 0 {
		lacking = ranksText(j, gone)
	}
	t.event(Event{Name: "recovery.fallback", Job: j.ID, Epoch: to.Epoch, Data: map[string]any{
		"skipped": newest.Epoch, "cause": l.cause, "without_image": lacking,
	}})
	keep := slices.IndexFunc(j.Epochs, func(e Epoch) bool { return e.Epoch == to.Epoch }) + 1
	for _, e := range j.Epochs[keep:] {
		t.dropEpoch(j, e)
	}
	j.Epochs = j.Epochs[:keep]
	j.giveUpAfter(to.Epoch)
}

// withoutImage returns the lost pods of which no living node holds the image.
func withoutImage(epoch *Epoch, rec *Recovery) []job.PodIndex {
	var gone []job.PodIndex
	for _, lp := range rec.Lost {
		if len(epoch.Images[lp.Pod].Holders) == 0 {
			gone = append(gone, lp.Pod)
		}
	}
	return gone
}

// stop returns the end of a job that cannot go on. The job can be restarted when
// some committed epoch has a holder for every image.
func (t *txn) stop(j *Job, reason string) *End {
	if j.Newest() == nil {
		return noCheckpoint(reason)
	}
	e := j.Whole()
	if e == nil {
		newest := j.Newest()
		rec := &Recovery{}
		for _, p := range allPods(j) {
			rec.Lost = append(rec.Lost, LostPod{Pod: p})
		}
		return noImages(j, reason+";", withoutImage(newest, rec))
	}
	return &End{Code: job.ExitCheckpoint, Keep: true, Reason: reason + j.Label().Hint("; `lam restart %v` goes on from epoch %d", j.ID, e.Epoch)}
}

// noImages returns the end of a job when no living node holds the images of the
// pods in gone. The other images are kept: a lost node may come back with its
// disk.
func noImages(j *Job, reason string, gone []job.PodIndex) *End {
	return &End{Code: job.ExitNoNodes, Keep: true, Reason: fmt.Sprintf(
		"%s no intact image of %s at epoch %d is left, nor a whole older epoch%s",
		reason, ranksText(j, gone), j.Newest().Epoch, j.Label().Hint("; if lost nodes come back with their disks, try `lam restart %v`", j.ID))}
}

// refind replaces the holders of a job's images by those found in the stores:
// lost nodes may be back with their disks.
func (t *txn) refind(j *Job, found []Epoch) {
	for _, f := range found {
		i := slices.IndexFunc(j.Epochs, func(e Epoch) bool { return e.Epoch == f.Epoch && e.SetDigest == f.SetDigest })
		if i < 0 || len(f.Images) != len(j.Epochs[i].Images) {
			continue
		}
		for p := range f.Images {
			j.setHolders(i, p, t.alive(f.Images[p].Holders))
		}
	}
}

// alive returns the holders of a list that can serve an image, which excludes dead nodes.
func (t *txn) alive(holders []job.NodeID) []job.NodeID {
	return slices.DeleteFunc(slices.Clone(holders), func(n job.NodeID) bool { return t.s.Nodes[n].State != Alive && !n.Shared() })
}

// damaged takes nodes that have lost their copy of an image out of its replica
// set. A recovery that finds no copy at all proposes a Recover instead.
func (t *txn) damaged(c *Damaged) *apierror.Error {
	j, r := t.find(c.Job)
	if r != nil {
		return r
	}
	if r := t.loseImages(j, c); r != nil {
		return r
	}
	t.needImages(c.Job, fmt.Sprintf("the image of %s at epoch %d is damaged", ranksText(j, []job.PodIndex{c.Pod}), c.Epoch))
	return nil
}

// loseImages is like damaged, but starts no recovery.
func (t *txn) loseImages(j *Job, c *Damaged) *apierror.Error {
	i := slices.IndexFunc(j.Epochs, func(e Epoch) bool { return e.Epoch == c.Epoch })
	if i < 0 || int(c.Pod) < 0 || int(c.Pod) >= len(j.Epochs[i].Images) {
		return refuse(apierror.NoSuch, job.ExitInternal, "job %v has no image of pod %d at epoch %d", j.ID, c.Pod, c.Epoch)
	}
	held := j.Epochs[i].Images[c.Pod].Holders
	left := slices.DeleteFunc(slices.Clone(held), func(n job.NodeID) bool { return slices.Contains(c.Nodes, n) })
	if len(left) == len(held) {
		return nil
	}
	j.setHolders(i, int(c.Pod), left)
	for _, n := range held {
		if !slices.Contains(left, n) {
			t.event(Event{Name: "image.damaged", Job: j.ID, Epoch: c.Epoch, Node: n, Data: map[string]any{"pod": c.Pod}})
		}
	}
	t.changed(j.ID)
	return nil
}

// needImages restarts the recovery of a job from an older epoch when a pod that is being rebuilt has no image
// left. Without an older epoch it ends the job.
func (t *txn) needImages(id job.ID, cause string) {
	j := t.s.Jobs[id]
	if j.Recovery == nil || j.Recovery.Epoch == 0 || len(withoutImage(j.Find(j.Recovery.Epoch), j.Recovery)) == 0 {
		return
	}
	t.recover(loss{id: id, why: WhyRedo, cause: cause})
}
