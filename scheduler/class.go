package scheduler

import (
	"maps"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
)

// placeAhead is like Place, but lets an urgent job take the slots of low jobs: first of those that already
// yield, then of the newest, and of no more jobs than necessary.
func (s *State) placeAhead(spec *job.Spec) ([]job.PodPlacement, *apierror.Error) {
	pods, r := Place(s, spec)
	if r == nil || r.Code != apierror.NoRoom || spec.Class != job.ClassUrgent {
		return pods, r
	}
	try := s.clone()
	var passed []*Job
	for _, still := range []bool{true, false} {
		for _, id := range slices.Backward(s.JobIDs()) {
			if j := s.Jobs[id]; r != nil && j.low() && (j.YieldsTo != 0) == still {
				delete(try.Jobs, id)
				passed = append(passed, j)
				pods, r = Place(try, spec)
			}
		}
	}
	if r != nil {
		return nil, r
	}
	for _, j := range slices.Backward(passed) { // some may not have to yield after all
		try.Jobs[j.ID] = j
		if again, r := Place(try, spec); r == nil {
			pods = again
		} else {
			delete(try.Jobs, j.ID)
		}
	}
	return pods, nil
}

// low reports whether a job yields to urgent jobs.
func (j *Job) low() bool { return j.Spec.Class == job.ClassLow && !j.State.Final() }

// withoutLow returns the state without low jobs, to place an urgent job that finds no node otherwise.
func (s *State) withoutLow() *State {
	n := s.clone()
	maps.DeleteFunc(n.Jobs, func(_ job.ID, j *Job) bool { return j.low() })
	return n
}

// idle reports whether a job is stopped until its user resumes it or a spare becomes available.
func (j *Job) idle() bool { return j.Suspended || j.Recovery != nil && j.Recovery.Waiting }

// yields maps each low job that must be suspended to the urgent job it yields to. A low job yields when it
// shares a node with an urgent job and does not fit into the slots left by that job and by the jobs that keep
// running, oldest first. An idle urgent job does not need the processors.
func (s *State) yields() map[job.ID]job.ID {
	var low []job.ID
	used, urgent, out := map[job.NodeID]int{}, map[job.NodeID]job.ID{}, map[job.ID]job.ID{}
	for _, id := range s.JobIDs() {
		j := s.Jobs[id]
		switch {
		case j.State.Final() || j.Spec.Class == job.ClassUrgent && j.idle():
			continue
		case j.low():
			low = append(low, id)
			continue
		}
		for _, p := range j.Pods {
			used[p.Node] += p.processes()
			if j.Spec.Class == job.ClassUrgent && p.Node != "" && urgent[p.Node] == 0 {
				urgent[p.Node] = id
			}
		}
	}
	for _, id := range low {
		with, to := maps.Clone(used), job.ID(0)
		for _, p := range s.Jobs[id].Pods {
			with[p.Node] += p.processes()
			if u := urgent[p.Node]; u != 0 && to == 0 && with[p.Node] > s.Nodes[p.Node].Slots {
				to = u
			}
		}
		if to == 0 {
			used = with
		} else {
			out[id] = to
		}
	}
	return out
}

// yield records which low jobs are suspended. It runs after every command, so they resume whenever an urgent
// job ends or moves.
func (t *txn) yield() {
	to := t.s.yields()
	for _, id := range t.s.JobIDs() {
		if t.s.Jobs[id].low() {
			t.yieldTo(id, to[id])
		}
	}
}

func (t *txn) yieldTo(id, to job.ID) {
	was := t.s.Jobs[id].YieldsTo
	if was == to {
		return
	}
	t.job(id).YieldsTo = to
	switch {
	case to == 0:
		t.event(Event{Name: "job.returned", Job: id})
	case was == 0:
		t.event(Event{Name: "job.yielded", Job: id, Data: map[string]any{"to": to}})
	}
	t.changed(id)
}
