package api

import (
	"net/http"
	"slices"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// progress sums up the work under way for the caller's jobs: all, the one of ?job=N, or those of ?node=NAME.
func (a *API) progress(r *http.Request) (any, error) {
	st, q := a.cfg.State(), r.URL.Query()
	ids := st.JobIDs()
	if q.Has("job") {
		r.SetPathValue("job", q.Get("job"))
		now, j, err := a.find(r)
		if err != nil {
			return nil, err
		}
		st, ids = now, []job.ID{j.ID}
	}
	var nodes []job.NodeID
	for _, n := range q["node"] {
		nodes = append(nodes, job.NodeID(n))
	}
	out := control.Progress{Steps: []control.ProgressStep{}}
	var all []meter.Reading
	for _, id := range ids {
		j := st.Jobs[id]
		if !mine(r, j) || nodes != nil && len(podsOn(j, nodes)) == 0 {
			continue
		}
		out.Recovering = out.Recovering || j.Recovery != nil && !j.Recovery.Waiting
		now := current(j, a.cfg.Readings(j))
		all = slices.Concat(all, now, copiesAhead(st, j, now), loadsAhead(j, now))
	}
	for _, s := range meter.Sum(all) {
		out.Steps = append(out.Steps, control.ProgressStep{Stage: string(s.Stage), Done: s.Done, Total: s.Total})
	}
	return out, nil
}

// current drops the readings of the epochs on which nobody works any more.
func current(j *scheduler.Job, all []meter.Reading) []meter.Reading {
	busy := map[job.Epoch]bool{}
	if j.Tentative != nil {
		busy[j.Tentative.Epoch] = true
	}
	if j.Recovery != nil {
		busy[j.Recovery.Epoch] = true
	}
	if j.Shared != nil && j.Shared.Storing != 0 {
		busy[j.Shared.Storing] = true
	}
	for _, r := range all {
		busy[r.Epoch] = busy[r.Epoch] || !r.Ended
	}
	return slices.DeleteFunc(all, func(r meter.Reading) bool { return !busy[r.Epoch] })
}

// copiesAhead estimates the replicas of the checkpoint under way as far as no node has announced them. One
// that is sent while its image is written has announced only what is there.
func copiesAhead(st *scheduler.State, j *scheduler.Job, now []meter.Reading) (ahead []meter.Reading) {
	if j.Tentative == nil {
		return nil
	}
	begun := map[meter.Subject][]int64{}
	for _, r := range now {
		if r.Stage == meter.Copy {
			begun[r.Subject] = append(begun[r.Subject], r.Total)
		}
	}
	want := min(j.Spec.Replicas, len(st.OpenNodes()))
	for _, r := range now {
		if r.Stage != meter.Write || r.Epoch != j.Tentative.Epoch || int(r.Pod) >= len(j.Pods) {
			continue
		}
		if left := want - st.Lasting([]job.NodeID{j.Pods[r.Pod].Node}) - len(begun[r.Subject]); left > 0 {
			ahead = append(ahead, meter.Reading{Stage: meter.Copy, Total: int64(left) * r.Total})
		}
		for _, total := range begun[r.Subject] {
			if !r.Ended && total < r.Total {
				ahead = append(ahead, meter.Reading{Stage: meter.Copy, Total: r.Total - total})
			}
		}
	}
	return ahead
}

// loadsAhead estimates the memory of the lost pods that no node has begun to restore.
func loadsAhead(j *scheduler.Job, now []meter.Reading) (ahead []meter.Reading) {
	if j.Recovery == nil || j.Recovery.Waiting || j.Recovery.Live != 0 {
		return nil
	}
	e := j.Find(j.Recovery.Epoch)
	if e == nil {
		return nil
	}
	begun := map[job.PodIndex]bool{}
	for _, r := range now {
		begun[r.Pod] = begun[r.Pod] || r.Stage == meter.Load
	}
	for _, l := range j.Recovery.Lost {
		if !begun[l.Pod] {
			ahead = append(ahead, meter.Reading{Stage: meter.Load, Total: e.Images[l.Pod].Bytes})
		}
	}
	return ahead
}
