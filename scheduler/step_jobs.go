package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

func (t *txn) submit(c *Submit) *apierror.Error {
	if id, ok := t.s.Keys[c.Key]; ok && c.Key != "" {
		t.changed(id) // repeated: answered with the same job
		return nil
	}
	spec := c.Spec
	if err := spec.Validate(); err != nil {
		return refuse(apierror.Malformed, job.ExitUsage, "%v", err)
	}
	if r := t.s.admissible(&spec); r != nil {
		return r
	}
	pods, r := t.s.placeAhead(&spec)
	if r != nil {
		return r
	}
	spec.FirstHosts = firstHosts(t.s.Nodes, &spec, pods)
	if spec.Launcher != "" {
		spec.Ranks, spec.Crowded = len(pods), t.s.crowded(pods)
	}
	t.s.LastJob++
	id := t.s.LastJob
	j := &Job{ID: id, Key: c.Key, Life: c.Key, Spec: spec, State: job.Starting, Incarnation: 1, SubmittedMS: t.at, FromStart: c.FromStart}
	for i, p := range pods {
		j.Pods = append(j.Pods, newPod(&spec, id, job.PodIndex(i), p, t.s.Nodes[p.Node].Boot))
		if j.Pods[i].IP, r = choosePodAddress(&spec, id, job.PodIndex(i), t.s.Nodes[p.Node]); r != nil {
			return r
		}
		j.Pods[i].MAC = t.nextMAC()
	}
	if unfit := t.s.misfits(j.nodes(), []home{{pids: j.Spec.PIDs}}); len(unfit) > 0 { // its process ids were given
		return refuse(apierror.NoRoom, job.ExitNoNodes, "%s", misfitsText(unfit))
	}
	if r := t.s.enoughSpares(j); r != nil {
		return r
	}
	t.s.Jobs[id] = j
	if c.Key != "" {
		t.s.Keys[c.Key] = id
	}
	t.event(Event{Name: "job.submitted", Job: id, Data: map[string]any{"name": spec.Name, "ranks": spec.Ranks, "nodes": j.nodes()}})
	t.intend(id, t.s.idleNodes())
	t.changed(id)
	return nil
}

// admissible refuses a job whose failure policy this cluster is too small for.
func (s *State) admissible(spec *job.Spec) *apierror.Error {
	alive := s.AliveNodes()
	if spec.OnFailure == job.OnFailurePause && spec.CkptInterval > 0 && len(alive) < 3 {
		return refuse(apierror.NoRoom, job.ExitNoNodes,
			"--on-failure pause needs 3 nodes to agree, and this cluster has %d: add a node or spare, or use --on-failure abort or --ckpt-interval off", len(alive))
	}
	return nil
}

func (t *txn) started(c *Started) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	switch {
	case r != nil:
		return r
	case j.State == job.Running:
		return nil
	case j.State != job.Starting:
		return refuse(apierror.Busy, job.ExitInternal, "job %v is %s", c.Job, j.State)
	}
	j.State = job.Running
	t.event(Event{Name: "job.running", Job: j.ID})
	t.changed(j.ID)
	return nil
}

func (t *txn) silence(c *Silence) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	if r != nil {
		return r
	}
	if j.Silent == c.Text {
		return nil
	}
	j.Silent = c.Text
	name, data := "network.silent", map[string]any{"reason": c.Text}
	if c.Text == "" {
		name, data = "network.restored", nil
	}
	t.event(Event{Name: name, Job: j.ID, Data: data})
	t.changed(j.ID)
	return nil
}

func (t *txn) suspend(c *Suspend) *apierror.Error {
	j, r := t.live(c.Job, 0)
	if r != nil {
		return r
	}
	if j.Suspended == c.On {
		return nil
	}
	j.Suspended = c.On
	name := "job.resumed"
	if c.On {
		name = "job.suspended"
	}
	t.event(Event{Name: name, Job: j.ID})
	t.changed(j.ID)
	return nil
}

func (t *txn) end(c *End) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	if r != nil {
		return r
	}
	if c.Life != "" && c.Life != j.Life {
		return refuse(apierror.Stale, job.ExitInternal, "job %v was restarted since", c.Job)
	}
	if c.Keep && j.Newest() == nil {
		return refuse(apierror.Busy, job.ExitUsage, "job %v has no committed epoch to keep", c.Job)
	}
	t.finish(j, c)
	t.poolChanged()
	return nil
}

// finish ends a job in a writable copy. Its record names the result; the
// conductor then takes its pods away and retires it.
func (t *txn) finish(j *Job, c *End) {
	t.voidCheckpoint(j, "the job ended")
	if len(c.Notes) > 0 {
		j.Notes = WorstNotes(j.Notes, c.Notes)
	}
	code := j.verdict(c.Code)
	j.Unheard = !c.Keep && j.Spec.NoQuorum > 0 && len(j.Epochs) > 0
	j.ExitCode, j.Reason, j.Exits, j.Own, j.KeepImages = &code, c.Reason, c.Exits, c.Own, c.Keep || j.Unheard
	j.NoSpace = c.NoSpace
	j.State, j.Recovery, j.Suspended, j.YieldsTo, j.Silent = job.Done, nil, false, 0, ""
	j.EndedMS = t.at
	if code != 0 {
		j.State = job.Failed
	}
	if !j.KeepImages {
		t.dropEpochs(j)
	}
	data := map[string]any{"exit_code": code, "state": string(j.State), "recoveries": j.Recoveries}
	if c.Reason != "" {
		data["reason"] = c.Reason
	}
	t.event(Event{Name: "job.ended", Job: j.ID, Data: data})
	t.changed(j.ID)
}

func (t *txn) dropEpochs(j *Job) {
	for _, e := range j.Epochs {
		t.dropEpoch(j, e)
	}
	j.Epochs = nil
}

func (t *txn) unbind(c *Unbind) *apierror.Error {
	j, r := t.find(c.Job)
	if r != nil {
		return r
	}
	j.Spec.NoQuorum = 0
	if j.Unheard {
		j.Unheard, j.KeepImages = false, false
		t.dropEpochs(j)
	}
	t.changed(j.ID)
	return nil
}

func (t *txn) retire(c *Retire) *apierror.Error {
	j, r := t.find(c.Job)
	switch {
	case r != nil:
		return r
	case !j.State.Final():
		return refuse(apierror.Busy, job.ExitInternal, "job %v has not ended", c.Job)
	case j.Retired:
		return nil
	}
	j.Retired = true
	t.changed(j.ID)
	var ended []job.ID
	for _, id := range t.s.JobIDs() {
		if e := t.s.Jobs[id]; e.Retired && !e.KeepImages {
			ended = append(ended, id)
		}
	}
	for len(ended) > maxEnded {
		delete(t.s.Keys, t.s.Jobs[ended[0]].Key)
		delete(t.s.Jobs, ended[0])
		ended = ended[1:]
	}
	return nil
}

func (t *txn) restart(c *Restart) *apierror.Error {
	from := c.Job
	if from.ID == 0 && len(from.Pods) > 0 {
		t.s.LastJob++
		from.ID = t.s.LastJob
	}
	id := from.ID
	j := t.job(id)
	if j == nil {
		var r *apierror.Error
		if j, r = t.adopt(&from); r != nil {
			return r
		}
	}
	if o := t.s.twin(j); o != 0 {
		return refuse(apierror.Busy, job.ExitUsage, "this job goes on as job %v: end it before restarting it", o)
	}
	if r := isPutAway(j); r != nil {
		return r
	}
	t.refind(j, c.Job.Epochs)
	want := c.Epoch
	if e := j.Whole(); want == 0 && e != nil {
		want = e.Epoch
	} else if want == 0 && j.Newest() != nil {
		want = j.Newest().Epoch // to name what is missing
	}
	e := j.Find(want)
	if e == nil {
		return refuse(apierror.NoSuch, job.ExitUsage, "job %v has no committed epoch %d that could be restarted", id, want)
	}
	j.Spec.NoSpare, j.Spec.Class = cmp.Or(c.NoSpare, j.Spec.NoSpare), cmp.Or(c.Class, j.Spec.Class)
	j.Spec.OldPrograms, j.Spec.FilesExempt = c.OldPrograms, withPatterns(j.Spec.FilesExempt, c.FilesExempt)
	if j.Spec.Validate() != nil {
		return refuse(apierror.Malformed, job.ExitUsage, "%v", j.Spec.Validate())
	}
	rec := &Recovery{Incarnation: j.Incarnation + 1, Epoch: e.Epoch, Cause: causeRestart, Tries: 1, OnConflict: c.OnConflict}
	for i := range j.Pods {
		if len(e.Images[i].Holders) == 0 {
			return refuse(apierror.NoSuch, job.ExitNoNodes, "no intact image of %s at epoch %d was found", ranksText(j, []job.PodIndex{job.PodIndex(i)}), e.Epoch)
		}
		j.Pods[i].Node = ""
	}
	j.State = job.Recovering // its ranks count on their nodes from now on
	for i := range j.Pods {
		p := &j.Pods[i]
		n := t.s.restartNode(j, e, p.Index)
		if n == "" {
			n = t.s.tightNode(j, e, p.Index)
		}
		if n == "" {
			return t.s.noRestart(j, e, p)
		}
		p.Node, p.Boot, p.Built = n, t.s.Nodes[n].Boot, rec.Incarnation
		p.MAC = t.nextMAC()
		rec.Lost = append(rec.Lost, LostPod{Pod: p.Index, From: n, To: n})
	}
	j.Epochs = slices.DeleteFunc(j.Epochs, func(o Epoch) bool { return o.Epoch > e.Epoch })
	j.giveUpAfter(e.Epoch)
	if j.Shared != nil { // the images may carry these values from another cluster
		j.Shared.Storing, j.Shared.Term = 0, 0
	}
	j.Life = c.Job.Life
	j.Replaced = slices.DeleteFunc(slices.Clone(j.Replaced), func(r Replaced) bool { return t.s.Nodes[r.Place.Node].Boot > r.Place.Boot })
	j.Incarnation, j.Recovery = rec.Incarnation, rec
	j.ExitCode, j.Reason, j.Exits, j.Own, j.KeepImages, j.Unheard, j.Retired, j.Kills = nil, "", nil, false, false, false, false, 0
	j.Unprotected, j.Missed, j.EndedMS, j.NoSpace = "", 0, 0, false
	j.Spec.NoQuorum = 0 // it applied to the previous mpirun
	data := map[string]any{"incarnation": j.Incarnation, "nodes": j.nodes()}
	if c.Class != "" {
		data["class"] = c.Class
	}
	t.event(Event{Name: "job.restarted", Job: id, Epoch: e.Epoch, Data: data})
	t.intend(id, t.s.idleNodes())
	t.changed(id)
	return nil
}

// isPutAway refuses to restart a job that has not ended.
func isPutAway(j *Job) *apierror.Error {
	if !j.State.Final() {
		return refuse(apierror.Busy, job.ExitUsage, "job %v is %s: end it before restarting it", j.ID, j.State)
	}
	if !j.Retired {
		return refuse(apierror.Busy, job.ExitUsage, "job %v is still being taken down: try again in a moment", j.ID)
	}
	return nil
}

// adopt adds a job that the log does not know, as its images describe it.
func (t *txn) adopt(from *Job) (*Job, *apierror.Error) {
	switch {
	case from.ID == 0 || len(from.Pods) == 0 || len(from.Epochs) == 0:
		return nil, refuse(apierror.NoSuch, job.ExitUsage, "there is no job %v, and no image of it was found", from.ID)
	case from.Spec.Validate() != nil:
		return nil, refuse(apierror.Malformed, job.ExitUsage, "job %v: its record is not valid: %v", from.ID, from.Spec.Validate())
	}
	if !eachRankOnce(from) { // the owner of the record may have written anything into it
		return nil, refuse(apierror.Malformed, job.ExitUsage, "job %v: its record does not have each of its %d ranks in one pod", from.ID, from.Spec.Ranks)
	}
	code := job.ExitCheckpoint
	j := &Job{
		ID: from.ID, Born: from.Born, Key: from.Key, Spec: from.Spec, State: job.Failed, ExitCode: &code, Incarnation: from.Incarnation,
		LastEpoch: from.LastEpoch, Shared: from.Shared, Recoveries: from.Recoveries, Restarts: from.Restarts, Retired: true, KeepImages: true,
		Moves: from.Moves, SubmittedMS: from.SubmittedMS, Notes: WorstNotes(from.Notes),
	}
	for i, p := range from.Pods { // pods keep their old names and addresses, which the ranks know
		pod := newPod(&j.Spec, cmp.Or(j.Born, j.ID), job.PodIndex(i), job.PodPlacement{Ranks: p.Ranks, Slots: p.Slots, Room: p.Room}, 0)
		pod.IP = p.IP
		j.Pods = append(j.Pods, pod)
	}
	for _, e := range from.Epochs {
		if len(e.Images) != len(j.Pods) {
			return nil, refuse(apierror.Malformed, job.ExitUsage, "job %v: epoch %d has %d images for %d pods", j.ID, e.Epoch, len(e.Images), len(j.Pods))
		}
		e.Images = slices.Clone(e.Images)
		for i := range e.Images {
			if e.Images[i].Pod != job.PodIndex(i) {
				return nil, refuse(apierror.Malformed, job.ExitUsage, "job %v: epoch %d names pod %d in the place of %d", j.ID, e.Epoch, e.Images[i].Pod, i)
			}
			e.Images[i].Holders = t.alive(e.Images[i].Holders)
		}
		j.Epochs = append(j.Epochs, e)
		j.LastEpoch = max(j.LastEpoch, e.Epoch)
	}
	t.s.Jobs[j.ID] = j
	t.s.LastJob = max(t.s.LastJob, j.ID)
	return j, nil
}

func eachRankOnce(j *Job) bool {
	seen := map[job.Rank]bool{}
	for _, p := range j.Pods {
		for _, r := range p.Ranks {
			if r < 0 || int(r) >= j.Spec.Ranks || seen[r] {
				return false
			}
			seen[r] = true
		}
	}
	return len(seen) == j.Spec.Ranks
}

// noRestart explains why a restart has no node for p.
func (s *State) noRestart(j *Job, e *Epoch, p *Pod) *apierror.Error {
	text := fmt.Sprintf("job %v needs %s with %d free slots each: add nodes or end other jobs", j.Label(), usertext.Count(len(j.Pods), "node", "nodes"), p.processes())
	if j.Spec.NoSpare != job.NoSpareShare {
		text += fmt.Sprintf(", or have ranks share the nodes that there are: `lam restart --no-spare share %v`", j.ID)
	}
	var alive []job.NodeID
	for _, n := range s.OpenNodes() {
		alive = append(alive, n.ID)
	}
	if unfit := s.misfits(alive, []home{{machine: e.Images[p.Index].Machine, pids: j.Spec.PIDs}}); len(unfit) > 0 {
		text += " (" + misfitsText(unfit) + ")"
	}
	return refuse(apierror.NoRoom, job.ExitNoNodes, "%s", text)
}

// restartNode chooses where a pod of a restarted job goes. It prefers nodes with enough free slots, then
// compute nodes, then holders of the image. It returns "" when there is no node without a pod of the job.
func (s *State) restartNode(j *Job, e *Epoch, pod job.PodIndex) job.NodeID {
	best, score, ranks := job.NodeID(""), 0, s.ranks()
	for _, n := range s.OpenNodes() {
		if j.on(n.ID) || !imageFits(n, j, e, pod) {
			continue
		}
		v := 1
		if n.Slots-ranks[n.ID] >= j.Pods[pod].processes() {
			v += 4
		} else if j.Spec.PPN == 0 && len(j.Spec.Hosts) == 0 || j.Spec.NoSpare == job.NoSpareShare {
			continue
		}
		if n.Role == Compute {
			v += 2
		}
		if slices.Contains(e.Images[pod].Holders, n.ID) {
			v++
		}
		if v > score {
			best, score = n.ID, v
		}
	}
	return best
}

// tightNode places a pod of a restarted job when restartNode finds no node: on a node where low jobs yield to
// an urgent job, or else beside other pods of the job, if that is allowed.
func (s *State) tightNode(j *Job, e *Epoch, pod job.PodIndex) job.NodeID {
	if j.Spec.Class == job.ClassUrgent {
		s = s.withoutLow()
	}
	return cmp.Or(s.restartNode(j, e, pod), s.shareNode(j, e, lost{pod: pod}))
}

// String names the job for people.
func (j *Job) String() string { return fmt.Sprintf("job %v (%s)", j.ID, j.Spec.Name) }

// withPatterns returns have and those of more that it lacks.
func withPatterns(have, more []string) []string {
	return append(slices.Clip(have), slices.DeleteFunc(slices.Clone(more), func(p string) bool { return slices.Contains(have, p) })...)
}
