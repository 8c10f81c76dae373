package scheduler

import (
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

func (t *txn) beginEpoch(c *BeginEpoch) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	switch {
	case r != nil:
		return r
	case j.State != job.Running:
		return refuse(apierror.Busy, job.ExitUsage, "job %v is %s: no checkpoint now", j.Label(), j.State)
	case j.Tentative != nil && j.Tentative.Term == c.Term && j.Tentative.Attempt == c.Attempt:
		return nil
	case j.Tentative != nil:
		return refuse(apierror.Busy, job.ExitInternal, "job %v: the checkpoint of epoch %d is still under way", j.Label(), j.Tentative.Epoch)
	}
	j.LastEpoch++
	j.Tentative = &TentativeEpoch{Epoch: j.LastEpoch, Term: c.Term, Attempt: c.Attempt}
	t.changed(j.ID)
	return nil
}

func (t *txn) commit(c *Commit) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	if r != nil {
		return r
	}
	if n := j.Newest(); n != nil && n.Epoch == c.Epoch {
		return nil // repeated
	}
	switch {
	case j.State != job.Running:
		return refuse(apierror.Busy, job.ExitInternal, "job %v is %s: epoch %d cannot be committed", j.Label(), j.State, c.Epoch)
	case j.Tentative == nil || j.Tentative.Epoch != c.Epoch:
		return refuse(apierror.Stale, job.ExitInternal, "job %v: epoch %d is not tentative", c.Job, c.Epoch)
	case len(c.Images) != len(j.Pods):
		return refuse(apierror.Malformed, job.ExitInternal, "job %v: %d images for %d pods", c.Job, len(c.Images), len(j.Pods))
	}
	e := Epoch{
		Epoch: c.Epoch, Incarnation: c.Incarnation, Attempt: j.Tentative.Attempt, Index: t.index, AtMS: t.at,
		SetDigest: c.SetDigest, StallMS: c.StallMS, TimesMS: c.TimesMS, Copies: c.Copies,
	}
	for i, im := range c.Images {
		if int(im.Pod) != i {
			return refuse(apierror.Malformed, job.ExitInternal, "job %v: image %d is of pod %d", c.Job, i, im.Pod)
		}
		var held []job.NodeID
		for _, n := range im.Holders {
			if t.s.Nodes[n].State == Alive && !slices.Contains(held, n) {
				held = append(held, n)
			}
		}
		im.Holders, im.Machine = held, t.s.Nodes[j.Pods[i].Node].Machine
		if len(im.Holders) == 0 {
			return refuse(apierror.Stale, job.ExitInternal, "job %v: no living node holds the image of %s at epoch %d", j.Label(), j.Label().Either(fmt.Sprint("pod ", i), string(j.Pods[i].Node)), c.Epoch)
		}
		e.Images = append(e.Images, im)
		e.Bytes += im.Bytes
	}
	j.Epochs = append(j.Epochs, e)
	j.Tentative, j.Kills, j.Unprotected, j.Missed, j.Passing = nil, 0, "", 0, false
	data := map[string]any{"stall_ms": c.StallMS, "bytes": e.Bytes, "replicas": fewest(e.Images)}
	for k, v := range c.TimesMS {
		data[k+"_ms"] = v
	}
	if n := e.NewBytes(); n > 0 {
		data["new_bytes"] = n
	}
	if c.Backing != "" {
		data["backing"] = c.Backing
	}
	t.event(Event{Name: "checkpoint.committed", Job: j.ID, Epoch: c.Epoch, Data: data})
	t.changed(j.ID)
	return nil
}

// fewest returns the smallest number of holders over the images of an epoch.
func fewest(images []PodImage) int {
	n := len(images[0].Holders)
	for _, im := range images {
		n = min(n, len(im.Holders))
	}
	return n
}

func (t *txn) setPace(c *SetPace) *apierror.Error {
	j, r := t.live(c.Job, 0)
	switch {
	case r != nil:
		return r
	case !j.Spec.CkptAuto || c.Every < j.Spec.CkptInterval:
		return refuse(apierror.Refused, job.ExitUsage, "job %v: checkpoints every %v are not what its user wants", c.Job, c.Every)
	case j.Interval() == c.Every:
		return nil
	}
	j.Pace = &c.Pace
	t.event(Event{Name: "checkpoint.pace", Job: j.ID, Data: map[string]any{"every_ms": c.Every.Milliseconds(), "cost_ms": c.CostMS}})
	t.changed(j.ID)
	return nil
}

// tentative returns a job whose tentative epoch is the one named.
func (t *txn) tentative(id job.ID, epoch job.Epoch) (*Job, *apierror.Error) {
	j, r := t.find(id)
	if r == nil && (j.Tentative == nil || j.Tentative.Epoch != epoch) {
		r = refuse(apierror.Stale, job.ExitInternal, "job %v: epoch %d is not tentative", id, epoch)
	}
	return j, r
}

func (t *txn) abandon(c *Abandon) *apierror.Error {
	j, r := t.tentative(c.Job, c.Epoch)
	if r != nil {
		return r
	}
	if c.Live {
		j.Tentative = nil
		t.drop(j.ID, c.Epoch, j.nodes())
		t.changed(j.ID)
		return nil
	}
	t.voidCheckpoint(j, c.Reason)
	j.Missed++
	j.Passing = c.Passing && (j.Passing || j.Missed == 1)
	t.changed(j.ID)
	return nil
}

func (t *txn) late(c *Late) *apierror.Error {
	j, r := t.tentative(c.Job, c.Epoch)
	if r != nil {
		return r
	}
	j.Unprotected, j.Missed, j.Passing = c.Reason, max(j.Missed, missesOutdated), false
	t.event(Event{Name: "checkpoint.late", Job: j.ID, Epoch: c.Epoch, Data: map[string]any{"reason": c.Reason}})
	t.changed(j.ID)
	return nil
}

// object is idempotent, because a new leader receives the same report again.
func (t *txn) object(c *Object) *apierror.Error {
	j, r := t.live(c.Job, 0)
	note := job.Note{Kind: job.NoteCallback, Text: c.Reason}
	if r != nil || slices.Contains(j.Notes, note) {
		return r
	}
	j.Notes = WorstNotes(j.Notes, []job.Note{note})
	t.event(Event{Name: "callback.failed", Job: j.ID, Data: map[string]any{"reason": c.Reason}})
	t.changed(j.ID)
	return nil
}

// voidCheckpoint abandons the tentative epoch of a job, if there is one.
func (t *txn) voidCheckpoint(j *Job, reason string) {
	if j.Tentative == nil {
		return
	}
	e := j.Tentative.Epoch
	j.Tentative, j.Unprotected = nil, reason
	t.event(Event{Name: "checkpoint.abandoned", Job: j.ID, Epoch: e, Data: map[string]any{"reason": reason}})
	t.drop(j.ID, e, j.nodes())
}

// nodes returns the nodes that the job's pods are on.
func (j *Job) nodes() []job.NodeID {
	out := make([]job.NodeID, len(j.Pods))
	for i, p := range j.Pods {
		out[i] = p.Node
	}
	return distinct(out)
}

// distinct removes "" and repetitions from nodes, in place.
func distinct(nodes []job.NodeID) []job.NodeID {
	seen := map[job.NodeID]bool{"": true}
	out := nodes[:0]
	for _, n := range nodes {
		if !seen[n] {
			out, seen[n] = append(out, n), true
		}
	}
	return out
}

func (t *txn) collect(c *Collect) *apierror.Error {
	j, r := t.find(c.Job)
	switch {
	case r != nil:
		return r
	case j.Newest() == nil || c.Before > j.Newest().Epoch:
		return refuse(apierror.Stale, job.ExitInternal, "job %v: the newest epoch is never collected", c.Job)
	case j.Recovery != nil && j.Recovery.Epoch < c.Before:
		return refuse(apierror.Busy, job.ExitInternal, "job %v: a recovery returns to epoch %d", c.Job, j.Recovery.Epoch)
	}
	var kept []Epoch
	for _, e := range j.Epochs {
		if e.Epoch >= c.Before || e.Epoch == c.But {
			kept = append(kept, e)
			continue
		}
		t.dropEpoch(j, e)
	}
	if len(kept) != len(j.Epochs) {
		j.Epochs = kept
		t.changed(j.ID)
	}
	return nil
}

// dropEpoch lets every node that may have files of an epoch delete them.
func (t *txn) dropEpoch(j *Job, e Epoch) {
	nodes := j.nodes()
	for _, im := range e.Images {
		nodes = append(nodes, im.Holders...)
	}
	t.drop(j.ID, e.Epoch, distinct(nodes))
}

func (t *txn) replicated(c *Replicated) *apierror.Error {
	j, r := t.find(c.Job)
	if r != nil {
		return r
	}
	i := slices.IndexFunc(j.Epochs, func(e Epoch) bool { return e.Epoch == c.Epoch })
	switch {
	case i < 0 || int(c.Pod) < 0 || int(c.Pod) >= len(j.Epochs[i].Images):
		return refuse(apierror.NoSuch, job.ExitInternal, "job %v has no image of pod %d at epoch %d", c.Job, c.Pod, c.Epoch)
	case !t.s.IsAlive(c.Node):
		return refuse(apierror.Stale, job.ExitInternal, "node %s is not alive", c.Node.Node)
	}
	held := j.Epochs[i].Images[c.Pod].Holders
	if slices.Contains(held, c.Node.Node) {
		return nil
	}
	j.setHolders(i, int(c.Pod), append(slices.Clone(held), c.Node.Node))
	t.event(Event{Name: "replica.made", Job: j.ID, Epoch: c.Epoch, Node: c.Node.Node, Data: map[string]any{"pod": c.Pod}})
	t.changed(j.ID)
	return nil
}
