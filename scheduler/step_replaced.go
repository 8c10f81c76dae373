package scheduler

import (
	"slices"

	"github.com/lampause/lampause/job"
)

// Replaced is a pod on a node that was declared dead. Its ranks may only stand still, and write to the
// job's files when they wake up.
type Replaced struct {
	Pod   job.PodIndex `json:"pod"`
	Place NodeRef      `json:"place"`
	Epoch job.Epoch    `json:"epoch,omitempty"` // whose journal covers all that the ranks can do, 0 = none is known to
	Back  bool         `json:"back,omitempty"`  // the node has joined again, so the ranks are gone
}

// replace records the pods that a job has on dead nodes. It comes before their recovery.
func (t *txn) replace(id job.ID, dead []NodeRef) {
	j := t.s.Jobs[id]
	if !j.Spec.Undoes() || !j.recoverable() {
		return
	}
	var builds []OldPod
	var covers job.Epoch
	if j.Recovery != nil { // they may be in a playback, which no other one undoes
		builds = slices.Clone(j.Recovery.Old)
	} else if e := j.Newest(); e != nil && j.LastEpoch == e.Epoch { // the recovery removes the journals of later epochs
		covers = j.LastEpoch
	}
	for _, p := range j.Pods {
		builds = append(builds, OldPod{Pod: p.Index, Place: NodeRef{Node: p.Node, Boot: p.Boot}})
	}
	var more []Replaced
	for _, o := range builds {
		if r := (Replaced{Pod: o.Pod, Place: o.Place, Epoch: covers}); slices.Contains(dead, o.Place) && !slices.Contains(more, r) {
			more = append(more, r)
		}
	}
	if len(more) > 0 {
		t.job(id).Replaced = append(slices.DeleteFunc(slices.Clone(j.Replaced), func(r Replaced) bool { return r.Back }), more...)
	}
}

// cameBack deals with the replaced pods of a node that joins again. Those that it calls unsettled count as an
// overrun. The record of an ended job keeps saying that the node was away at the end.
func (t *txn) cameBack(c *Join) {
	for _, id := range t.s.JobIDs() {
		var doubt *Replaced
		for i, r := range t.s.Jobs[id].Replaced {
			if r.Back || r.Place.Node != c.Node || r.Place.Boot >= c.Boot {
				continue
			}
			if c.doubts(id, r) {
				doubt = &r
			}
			j := t.job(id)
			j.Replaced = slices.Clone(j.Replaced)
			j.Replaced[i].Back = !j.State.Final()
		}
		if doubt != nil {
			t.doubt(t.job(id), *doubt)
		}
	}
}

// doubts reports whether a node calls a replaced pod of a job unsettled.
func (c *Join) doubts(id job.ID, r Replaced) bool {
	return slices.ContainsFunc(c.Unsettled, func(u UnsettledPod) bool {
		return u.PodID == job.PodID{Job: id, Pod: r.Pod} && (u.Boot == 0 || u.Boot >= r.Place.Boot)
	})
}

// doubt treats an unsettled pod as if it had left a report.
func (t *txn) doubt(j *Job, r Replaced) {
	if !j.Wrote && j.Recovery == nil { // a recovery under way has yet to tell
		return
	}
	o := job.Overrun{Node: r.Place.Node, Dir: j.Spec.FilesDirs[0]}
	if j.Find(r.Epoch) != nil {
		o.Epoch = r.Epoch
	}
	if !j.Wrote && j.cure(o) == nil {
		rec := *j.Recovery
		rec.Doubts = append(slices.Clip(rec.Doubts), o)
		j.Recovery = &rec
		return
	}
	if !t.undo(j, o) {
		return
	}
	if j = t.job(j.ID); j.Recovery != nil { // else it has ended the job
		rec := *j.Recovery
		rec.Cures = append(slices.Clip(rec.Cures), overrunNote(o))
		j.Recovery = &rec
	}
}

// uncured returns the overruns that a recovery was to undo, if its notes say that some file stays as it is.
func (j *Job) uncured(rec *Recovery, notes []job.Note) []job.Note {
	if j.Wrote && slices.ContainsFunc(notes, func(n job.Note) bool { return n.Kind == job.NoteFile || n.Kind == job.NoteDirectory }) {
		return rec.Cures
	}
	return nil
}

// off forgets the replaced pods of a node that is certainly off.
func (t *txn) off(node NodeRef) {
	there := func(r Replaced) bool { return r.Place == node && !r.Back }
	for _, id := range t.s.JobIDs() {
		if all := t.s.Jobs[id].Replaced; slices.ContainsFunc(all, there) {
			t.job(id).Replaced = slices.DeleteFunc(slices.Clone(all), there)
		}
	}
}

// Away returns the nodes, sorted, whose replaced ranks may still wake up and write to the job's files.
func (j *Job) Away() (nodes []job.NodeID) {
	for _, r := range j.Replaced {
		if j.Wrote && !r.Back {
			nodes = append(nodes, r.Place.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
