package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// nodesView renders the nodes for `lam nodes`. suspects are the suspected nodes, which is
// volatile state; raft has each node's role in raft.
func nodesView(st *scheduler.State, suspects map[job.NodeID]bool, raft map[job.NodeID]string) []control.Node {
	out := []control.Node{}
	for _, n := range st.SortedNodes() {
		v := control.Node{
			Node: n.ID, Addr: n.Addr, State: string(n.State), Role: string(n.Role),
			Slots: n.Slots, Boot: n.Boot, Raft: raft[n.ID], Ranks: []string{}, Jobs: []job.ID{}, Unfit: st.MisfitsOf(n),
			Drained: n.Drained, FreeBy: wall(n.FreeBy), Unhealthy: n.Unhealthy, Unchecked: n.Unchecked,
		}
		if n.State == scheduler.Alive && suspects[n.ID] {
			v.State = "suspect"
		}
		if v.Network = n.Network; n.Machine != nil {
			v.Sockets, v.Limits, v.RDMA, v.TCP, v.PIDMax = n.Machine.Sockets, n.Machine.Limits, n.Machine.RDMA, n.Machine.TCP, n.Machine.PIDMax
		}
		for _, id := range st.JobIDs() {
			addRanks(&v, st.Jobs[id], n)
		}
		out = append(out, v)
	}
	return out
}

// addRanks adds the ranks that a job has on a node.
func addRanks(v *control.Node, j *scheduler.Job, n scheduler.Node) {
	if j.State.Final() {
		return
	}
	for _, p := range j.Pods {
		if p.Node != n.ID || p.Boot != n.Boot {
			continue
		}
		for _, r := range p.Ranks {
			v.Ranks = append(v.Ranks, fmt.Sprintf("%d:%d", j.ID, r))
		}
		if !slices.Contains(v.Jobs, j.ID) {
			v.Jobs = append(v.Jobs, j.ID)
		}
	}
}

// jobView renders a line of `lam jobs`.
func jobView(st *scheduler.State, j *scheduler.Job) control.Job {
	v := control.Job{
		Job: j.ID, Name: j.Spec.Name, State: j.Shown(), Ranks: j.Spec.Processes(), Nodes: []job.NodeID{},
		Recoveries: j.Recoveries, Restarts: j.Restarts, Placement: j.Placement(), ExitCode: j.ExitCode, Protected: st.Protected(j),
		Exposed: j.Exposed(), FilesAtRisk: j.FilesAtRisk(), NoSpace: j.NoSpace, Blocked: j.Blocked(), Moves: j.Moves, Moving: j.State == job.Recovering && j.Recovery != nil && j.Recovery.Live != 0,
	}
	if e := j.Newest(); e != nil {
		v.Epoch = e.Epoch
	}
	v.CostMS, v.CostEpoch, v.TotalCostMS = j.Cost.LatestMS(), j.Cost.Epoch, j.Cost.TotalMS
	v.Submitted, v.Ended = wall(j.SubmittedMS), wall(j.EndedMS)
	for _, p := range j.Pods {
		if p.Node != "" && !slices.Contains(v.Nodes, p.Node) {
			v.Nodes = append(v.Nodes, p.Node)
		}
	}
	return v
}

// wall converts a reading of the leader's clock in the log to a time; 0 gives the zero time.
func wall(atMS int64) time.Time {
	if atMS == 0 {
		return time.Time{}
	}
	return time.UnixMilli(atMS).UTC()
}

// detailView renders `lam job J`.
func detailView(st *scheduler.State, j *scheduler.Job) control.JobDetail {
	d := control.JobDetail{
		Job: jobView(st, j), Spec: j.Spec, Key: j.Key, Pace: j.Pace, Incarnation: j.Incarnation, Book: st.Book(j),
		Epochs: []control.EpochInfo{}, Bills: []control.Bill{}, Reason: j.Reason, Exits: j.Exits, Own: j.Own,
		Notes: job.Texts(j.Notes), Callbacks: failedCallbacks(j), SharedNodes: st.SharedNodes(j), YieldsTo: j.YieldsTo,
	}
	if d.Reason == "" {
		d.Reason = silent(j)
	}
	if d.Reason == "" {
		d.Reason = d.Blocked
	}
	if d.Reason == "" {
		d.Reason = cmp.Or(j.Unprotected, d.FilesAtRisk)
	}
	if d.Reason == "" {
		d.Reason = alone(j)
	}
	d.Spec.Env = nil // environments hold secrets
	d.Spec.More = slices.Clone(d.Spec.More)
	for i := range d.Spec.More {
		d.Spec.More[i].Env = nil
	}
	if s := j.Shared; s != nil && s.Storing == 0 {
		d.Stored = &control.Stored{Dir: s.Dir, Epochs: s.Epochs}
	}
	for _, e := range j.Epochs {
		info := control.EpochInfo{
			Epoch: e.Epoch, Bytes: e.Bytes, NewBytes: e.NewBytes(), StallMS: e.StallMS, Copies: e.Copies,
			Time: time.UnixMilli(e.AtMS).UTC(), Replicas: map[string][]job.NodeID{},
		}
		for _, im := range e.Images {
			info.Replicas[fmt.Sprint(im.Pod)] = im.Holders
		}
		d.Epochs = append(d.Epochs, info)
	}
	for _, b := range j.Bills {
		d.Bills = append(d.Bills, control.Bill(b))
	}
	return d
}

// eventView renders a line of `lam events`.
func eventView(e scheduler.Event) control.Event {
	return control.Event{
		Seq: e.Seq, Time: time.UnixMilli(e.AtMS).UTC(), Event: e.Name,
		Job: e.Job, Epoch: e.Epoch, Node: e.Node, Data: e.Data,
	}
}

// endedView renders the end of a job. Message is lampause's explanation of an end that the
// program did not cause.
func endedView(j *scheduler.Job) control.Ended {
	var e control.Ended
	if j.ExitCode != nil {
		e.ExitCode = *j.ExitCode
	}
	if j.Reason != "" && (j.Spec.Script == nil || !j.Own) { // the exit status of a script needs no comment
		e.Message = fmt.Sprintf("job %v (%s): %s", j.Label(), j.Spec.Name, j.Reason)
	}
	if j.Recoveries > 0 {
		e.Summary = summary(j)
	}
	e.Notes, e.Warnings = notesText(j), j.Warnings
	if away := j.Away(); len(away) > 0 {
		e.Notes = append(e.Notes, fmt.Sprintf("job %v (%s): do not resume %s: replaced ranks there could still write to the job's files; power off or reboot instead", j.Label(), j.Spec.Name, job.NodeList(away)))
	}
	return e
}

// summary is the one line after recoveries: how many, what they cost.
func summary(j *scheduler.Job) string {
	var pause, lost float64
	var nodes, skipped []string
	for _, b := range j.Bills {
		if !b.IsRestart() {
			pause += b.MS["detect"] + b.MS["total"]
		}
		lost += b.MS["lost_work"]
		if b.Skipped != 0 {
			skipped = append(skipped, fmt.Sprintf("no intact image of epoch %d was left: went on from epoch %d", b.Skipped, b.Epoch))
		}
		if b.MS["detect"] == 0 {
			continue // a rank was killed, or the job restarted: no node was lost
		}
		for i, n := range b.Lost {
			if i < len(b.Spares) && b.Spares[i] == n || slices.Contains(b.Lost[:i], n) {
				continue // rebuilt where it was, or named for another pod
			}
			nodes = append(nodes, string(n))
		}
	}
	var parts []string
	if j.Moves > 0 {
		parts = append(parts, usertext.Count(j.Moves, "move", "moves"))
	}
	if n := j.Recoveries - j.Restarts - j.Moves; n > 0 {
		s := usertext.Count(n, "recovery", "recoveries")
		if len(nodes) > 0 {
			s += " after the loss of " + strings.Join(nodes, ", ")
		}
		parts = append(parts, s)
		if slices.ContainsFunc(j.Bills, func(b scheduler.Bill) bool { return !b.IsRestart() }) { // those of an earlier cluster are gone
			parts = append(parts, fmt.Sprintf("paused %.0f ms, repeated %.0f ms of work", pause, lost))
		}
	} else if j.Moves > 0 {
		parts = append(parts, fmt.Sprintf("paused %.0f ms", pause))
	}
	if j.Restarts > 0 {
		parts = append(parts, usertext.Count(j.Restarts, "restart", "restarts"))
	}
	return fmt.Sprintf("job %v (%s): %s", j.Label(), usertext.Printable(j.Spec.Name), strings.Join(append(parts, skipped...), "; "))
}
