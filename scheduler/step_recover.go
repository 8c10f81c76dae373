package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// WhyLost is the class of node losses. It is never used in a Recover.
const WhyLost Why = "lost"

// loss is what a recovery has to deal with.
type loss struct {
	id       job.ID
	pods     []job.PodIndex // lost just now
	move     []job.PodIndex // those of pods that go elsewhere although their node lives
	dead     []NodeRef
	why      Why
	cause    string
	again    bool // the program failed by itself after the same epoch before
	detectMS float64
	live     job.Epoch // see Recovery.Live
}

func (t *txn) recoverPods(c *Recover) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	if r != nil {
		return r
	}
	fromStart := c.Why == WhyRedo && j.StartsAgain() || c.Why == WhyKilled && j.StartsAgainIfKilled()
	if j.Newest() == nil && !fromStart && (c.Live == nil || !j.StartsAgain()) {
		return refuse(apierror.Busy, job.ExitNoNodes, "job %v has no committed epoch to return to", c.Job)
	}
	if c.Live != nil && !fromStart {
		return t.moveLive(j, c)
	}
	lost, move := c.Pods, c.Move
	switch c.Why {
	case WhyDrained:
		if lost, r = t.leaving(j); r != nil {
			return r
		}
	case WhySpread:
		if j.State != job.Running {
			return refuse(apierror.Busy, job.ExitInternal, "job %v is %s", c.Job, j.State)
		}
		lost = t.s.Spread(j)
		move = lost
	}
	if len(lost) == 0 && j.Recovery == nil {
		return refuse(apierror.Stale, job.ExitInternal, "job %v is not recovering", c.Job)
	}
	for _, p := range lost {
		if int(p) < 0 || int(p) >= len(j.Pods) {
			return refuse(apierror.Malformed, job.ExitInternal, "job %v has no pod %d", c.Job, p)
		}
	}
	switch c.Why {
	case WhyKilled:
		if j.Kills++; j.Kills > maxKills {
			t.finish(j, &End{Code: job.ExitCheckpoint, Keep: true, Reason: fmt.Sprintf("ranks were killed %d times since the newest checkpoint: %s", maxKills, c.Cause)})
			return nil
		}
	case WhyCrash:
		j.Crashes++
	}
	again := false
	if !fromStart && (c.Why == WhyKilled || c.Why == WhyCrash) {
		again = j.Failed == j.Newest().Epoch
		j.Failed = j.Newest().Epoch
	}
	if d := c.Damaged; d != nil {
		if r := t.loseImages(j, d); r != nil {
			return r
		}
	}
	t.recover(loss{id: c.Job, pods: lost, move: move, why: c.Why, cause: c.Cause, again: again})
	t.poolChanged()
	return nil
}

// recover begins a recovery, or ends the job when it cannot or should not recover. The incarnation rises only
// here and in restart.
func (t *txn) recover(l loss) {
	j := t.job(l.id)
	if !j.recoverable() {
		t.finish(j, noCheckpoint(t.lostText(j, l)))
		return
	}
	if l.why == WhyLost && j.Spec.OnFailure == job.OnFailureAbort {
		t.finish(j, t.stop(j, t.lostText(j, l)+j.Label().Hint(" (--on-failure abort)")))
		return
	}
	met := l
	if j.Spec.OnFailure == job.OnFailureRestart && l.live == 0 {
		l.pods = allPods(j)
	}
	epoch, rec := t.target(j, l)
	rec.Unharmed = j.unharmed(rec, met)
	if rec.Tries > maxTries {
		t.finish(j, t.stop(j, fmt.Sprintf("%d recoveries in a row did not get through, last cause: %s", maxTries, l.cause)))
		return
	}
	if epoch == nil {
		gone := withoutImage(j.Newest(), rec)
		t.finish(j, noImages(j, t.lostText(j, l)+":", gone))
		return
	}
	t.fallBack(j, epoch, l)
	nodes, moved, pods := maps.Clone(t.s.Nodes), maps.Clone(t.moved), slices.Clone(j.Pods)
	if rec.Live = l.live; l.live != 0 {
		epoch = t.s.epochNow(j)
	}
	t.placeLost(j, epoch, rec, l)
	if rec.Waiting && j.Spec.NoSpare == job.NoSpareAbort {
		t.s.Nodes, t.moved, j.Pods = nodes, moved, pods
		t.finish(j, t.stop(j, t.lostText(j, l)+" and "+noSpareText(t.s.unfit(j, epoch, rec))+j.Label().Either(" (--no-spare abort)", " (--lam-spares)")))
		return
	}
	t.voidCheckpoint(j, "a recovery began: "+l.cause)
	j.Incarnation, j.State, j.Recovery, j.Silent = rec.Incarnation, job.Recovering, rec, ""
	for _, lp := range rec.Lost {
		p := &j.Pods[lp.Pod]
		p.Node, p.Boot, p.Built = lp.To, t.s.Nodes[lp.To].Boot, rec.Incarnation
		p.MAC = t.nextMAC()
	}
	name, data := "recovery.begun", map[string]any{
		"incarnation": rec.Incarnation, "cause": l.cause, "lost": ranksText(j, rec.LostPods()), "to": targetsText(rec), "pods": rec.LostPods(), "from": rec.lostNodes(),
	}
	if rec.Waiting {
		name = "recovery.waiting"
		if unfit := t.s.unfit(j, epoch, rec); len(unfit) > 0 {
			data["unfit"] = misfitsText(unfit)
		}
	}
	if shared := t.s.SharedNodes(j); len(shared) > 0 {
		data["shared_nodes"] = shared
	}
	t.event(rec.event(name, j.ID, data))
	t.changed(j.ID)
}

// unharmed returns the pods that rec rebuilds although they were not lost, neither in l nor in the recovery
// that rec replaces.
func (j *Job) unharmed(rec *Recovery, l loss) (pods []job.PodIndex) {
	old := j.Recovery
	harms := l.why != WhyDrained && l.why != WhySpread && (l.why != WhyRedo || old == nil)
	for _, p := range rec.LostPods() {
		before := old != nil && old.IsLost(p) && !slices.Contains(old.Unharmed, p)
		if !before && (!harms || !slices.Contains(l.pods, p)) {
			pods = append(pods, p)
		}
	}
	return pods
}

// event returns an event of r, with the epoch that the job goes on from.
func (r *Recovery) event(name string, id job.ID, data map[string]any) Event {
	if r.Live != 0 {
		data["live"] = true
	}
	if len(r.Unharmed) > 0 {
		data["unharmed"] = r.Unharmed
	}
	return Event{Name: name, Job: id, Epoch: cmp.Or(r.Live, r.Epoch), Data: data}
}

// nextRecovery merges new losses with those of a recovery that was under way:
// a pod that was being rebuilt and was not released is built again.
func (t *txn) nextRecovery(j *Job, epoch job.Epoch, l loss) *Recovery {
	rec := &Recovery{Incarnation: j.Incarnation + 1, Epoch: epoch, Cause: l.cause, DetectMS: l.detectMS, Tries: 1, Launching: j.State == job.Starting}
	pods := slices.Clone(l.pods)
	from := map[job.PodIndex]job.NodeID{}
	if old := j.Recovery; old != nil {
		rec.Tries = old.Tries + 1
		if old.Waiting || l.why == WhyRedo && len(l.pods) == 0 {
			rec.Tries = old.Tries
		}
		rec.DetectMS = max(rec.DetectMS, old.DetectMS)
		rec.Skipped, rec.Cures, rec.Doubts, rec.Launching = old.Skipped, old.Cures, old.Doubts, old.Launching
		rec.OnConflict = old.OnConflict
		for _, lp := range old.Lost {
			pods = append(pods, lp.Pod)
			from[lp.Pod] = lp.From
		}
		rec.Old = slices.Clone(old.Old)
	}
	slices.Sort(pods)
	for _, p := range slices.Compact(pods) {
		lp := LostPod{Pod: p, From: j.Pods[p].Node}
		if f, ok := from[p]; ok {
			lp.From = f
		}
		rec.Lost = append(rec.Lost, lp)
		was := OldPod{Pod: p, Place: NodeRef{Node: j.Pods[p].Node, Boot: j.Pods[p].Boot}}
		if was.Place.Node != "" && !slices.Contains(rec.Old, was) {
			rec.Old = append(rec.Old, was)
		}
	}
	return rec
}

// placeLost decides where the lost pods are rebuilt: on their own node when it is alive, else on a spare. All
// pods of one lost node, of whatever job, go to the same spare. The spare becomes a compute node, and the
// lost node a spare when it returns. Pods move off a drained node if another node is left after all pods that
// need one have been placed.
func (t *txn) placeLost(j *Job, epoch *Epoch, rec *Recovery, l loss) {
	order := make([]*LostPod, len(rec.Lost))
	for i := range rec.Lost {
		order[i] = &rec.Lost[i]
	}
	homes := func(lp *LostPod) int {
		if p := j.Pods[lp.Pod]; t.s.IsAlive(NodeRef{Node: p.Node, Boot: p.Boot}) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(order, func(a, b *LostPod) int { return homes(a) - homes(b) })
	for _, lp := range order {
		p := &j.Pods[lp.Pod]
		here := NodeRef{Node: p.Node, Boot: p.Boot}
		alive := t.s.IsAlive(here)
		moving := alive && (slices.Contains(l.move, lp.Pod) || t.s.Nodes[p.Node].Drained)
		if alive && !moving {
			lp.To = p.Node
			continue
		}
		lp.To = t.elsewhere(j, epoch, rec, lp, moving)
		rec.Waiting = rec.Waiting || lp.To == ""
		p.Node = lp.To
	}
}

// elsewhere chooses a node for a pod that cannot stay where it is or, with moving set, should not. It returns
// "" when there is no node for it.
func (t *txn) elsewhere(j *Job, epoch *Epoch, rec *Recovery, lp *LostPod, moving bool) job.NodeID {
	at, home := j.Pods[lp.Pod].Node, t.s.drainedHome(j, epoch, rec, lp)
	need := lost{pod: lp.Pod, origin: cmp.Or(at, lp.From)}
	switch {
	case home != "" && rec.Tries > strayMax:
		return home
	case home != "":
		need.avoid = rec.places(lp.Pod)
	case moving:
		need.avoid = []job.NodeID{at}
	}
	if n := t.chooseSpare(j, epoch, need); n != "" {
		t.takeSpare(n, need.origin)
		return n
	}
	if n := cmp.Or(t.s.shareNode(j, epoch, need), home); n != "" || !moving {
		return n
	}
	return at // nowhere else to go: once more in place
}

func (t *txn) takeSpare(spare, origin job.NodeID) {
	if t.moved[origin] != spare && t.s.ranksOn(spare) > 0 {
		t.taken = append(t.taken, spare)
	}
	t.moved[origin] = spare
	n := t.s.Nodes[spare]
	if n.Role != Spare {
		return
	}
	n.Role = Compute
	t.s.Nodes[spare] = n
	if o, ok := t.s.Nodes[origin]; ok && (o.State != Alive || o.Drained) {
		o.Role = Spare
		t.s.Nodes[origin] = o
	}
}

// lost is a pod that needs a node: where it was, and where it must not go.
type lost struct {
	pod    job.PodIndex
	origin job.NodeID
	avoid  []job.NodeID // empty unless the move is optional
}

// chooseSpare picks the node for a lost pod: the one that took another job's pods of the same lost node, the
// intended spare, a spare that holds the image, any spare, or else a compute node without ranks. If the move
// is optional, a node with enough free slots will also do. It returns "" when no node is left on which the
// image can run.
func (t *txn) chooseSpare(j *Job, epoch *Epoch, l lost) job.NodeID {
	free := func(n job.NodeID) bool {
		return n != "" && !slices.Contains(l.avoid, n) && t.s.Nodes[n].State == Alive && !t.s.Nodes[n].Drained && !j.on(n) &&
			imageFits(t.s.Nodes[n], j, epoch, l.pod)
	}
	if n := t.moved[l.origin]; free(n) && (j.Spec.Class == job.ClassUrgent || !slices.Contains(t.taken, n)) {
		return n
	}
	var pool []job.NodeID
	for _, n := range t.s.spares(j) {
		if free(n) {
			pool = append(pool, n)
		}
	}
	if in := j.Pods[l.pod].Intended; slices.Contains(pool, in) {
		return in
	}
	for _, n := range pool {
		if slices.Contains(epoch.Images[l.pod].Holders, n) {
			return n
		}
	}
	if len(pool) > 0 {
		return pool[0]
	}
	ranks := t.s.ranks()
	for _, n := range t.s.OpenNodes() {
		used := ranks[n.ID]
		roomy := len(l.avoid) > 0 && used+j.Pods[l.pod].processes() <= n.Slots
		if free(n.ID) && n.Slots > 0 && (used == 0 || roomy) {
			return n.ID
		}
	}
	if above := t.s.withoutLow(); j.Spec.Class == job.ClassUrgent && len(above.Jobs) < len(t.s.Jobs) {
		return (&txn{s: above, moved: t.moved}).chooseSpare(j, epoch, l)
	}
	return ""
}

// resumeWaiting tries again to place the pods of a waiting recovery; without
// success nothing changes.
func (t *txn) resumeWaiting(id job.ID) {
	j := t.s.Jobs[id]
	probe := &txn{s: t.s.clone(), moved: map[job.NodeID]job.NodeID{}}
	pj := probe.job(id)
	rec := probe.nextRecovery(pj, j.Recovery.Epoch, loss{why: WhyRedo})
	probe.placeLost(pj, j.recoveryEpoch(j.Recovery.Epoch), rec, loss{})
	if count(rec.Lost, placed) == count(j.Recovery.Lost, placed) {
		return
	}
	t.recover(loss{id: id, why: WhyRedo, cause: j.Recovery.Cause})
}

func placed(l LostPod) bool { return l.To != "" }

func count(ls []LostPod, f func(LostPod) bool) int {
	n := 0
	for _, l := range ls {
		if f(l) {
			n++
		}
	}
	return n
}

func (t *txn) recovered(c *Recovered) *apierror.Error {
	j, r := t.live(c.Job, c.Incarnation)
	switch {
	case r != nil:
		return r
	case j.State != job.Recovering:
		return refuse(apierror.Busy, job.ExitInternal, "job %v is not recovering", c.Job)
	case j.Recovery.Waiting:
		return refuse(apierror.Busy, job.ExitInternal, "job %v waits for a spare", c.Job)
	}
	rec := j.Recovery
	if _, known := c.MS["lost_work"]; !known && rec.Cause != causeRestart {
		c.MS = t.withLostWork(c.MS, j.recoveryEpoch(rec.Epoch))
	}
	bill := Bill{Incarnation: rec.Incarnation, Epoch: cmp.Or(rec.Live, rec.Epoch), Pods: rec.LostPods(), MS: c.MS, Skipped: rec.Skipped, Cause: rec.Cause, AtMS: t.at}
	bill.Live, bill.Unharmed = rec.Live != 0, rec.Unharmed
	for _, lp := range rec.Lost {
		bill.Lost = append(bill.Lost, lp.From)
		bill.Spares = append(bill.Spares, lp.To)
	}
	j.Bills = append(j.Bills, bill)
	if len(j.Bills) > maxBills {
		j.Bills = j.Bills[len(j.Bills)-maxBills:]
	}
	j.Recoveries++
	if bill.IsRestart() {
		j.Restarts++
	}
	if bill.Live {
		j.Moves++
	}
	j.State, j.Recovery = job.Running, nil
	data := map[string]any{"incarnation": rec.Incarnation, "pods": bill.Pods, "lost": bill.Lost, "spares": bill.Spares}
	for k, v := range c.MS {
		data[k+"_ms"] = v
	}
	j.Wrote = j.Wrote || c.Wrote
	c.Notes = append(slices.Clip(c.Notes), j.withoutJournal(rec)...)
	if len(c.Notes) > 0 {
		j.Notes = WorstNotes(j.Notes, c.Notes, j.uncured(rec, c.Notes))
		data["notes"] = job.Texts(c.Notes)
	}
	t.event(rec.event("recovery.done", j.ID, data))
	for _, o := range rec.Doubts {
		if j.Wrote {
			t.noteOverrun(j, o)
		}
	}
	t.changed(j.ID)
	return nil
}

// withLostWork adds to a bill the work that was done since its epoch. It has to
// compare the wall clocks of two leaders: the one that froze the ranks for the
// epoch is lost.
func (t *txn) withLostWork(bill map[string]float64, e *Epoch) map[string]float64 {
	if e == nil || e.AtMS == 0 || t.at == 0 {
		return bill
	}
	bill = maps.Clone(bill)
	if bill == nil {
		bill = map[string]float64{}
	}
	bill["lost_work"] = max(0, float64(t.at-e.AtMS)-bill["total"]-bill["detect"])
	return bill
}

func allPods(j *Job) []job.PodIndex {
	out := make([]job.PodIndex, len(j.Pods))
	for i := range out {
		out[i] = job.PodIndex(i)
	}
	return out
}

// lostText names nodes and ranks of a loss for people.
func (t *txn) lostText(j *Job, l loss) string {
	if len(l.pods) == 0 {
		return l.cause
	}
	if len(l.dead) == 0 {
		return fmt.Sprintf("lost %s (%s)", ranksText(j, l.pods), l.cause)
	}
	return fmt.Sprintf("lost %s with %s", names2text(l.dead), ranksText(j, l.pods))
}

func names2text(refs []NodeRef) string {
	names := make([]string, len(refs))
	for i, r := range refs {
		names[i] = string(r.Node)
	}
	word := "node "
	if len(names) > 1 {
		word = "nodes "
	}
	return word + strings.Join(names, ", ")
}

// ranksText names the ranks of pods, with runs shortened: "ranks 2, 4-7".
func ranksText(j *Job, pods []job.PodIndex) string {
	var ranks []job.Rank
	var names []string
	for _, p := range pods {
		if ranks = append(ranks, j.Pods[p].Ranks...); int(p) < len(j.Spec.Hostnames) {
			names = append(names, j.Spec.Hostnames[p])
		}
	}
	if len(names) > 0 {
		return "the processes of " + strings.Join(names, ", ")
	}
	word := j.Spec.Member()
	if len(ranks) > 1 {
		word += "s"
	}
	return word + " " + usertext.Ranges(ranks, ", ")
}

func targetsText(r *Recovery) string {
	var parts []string
	for _, lp := range r.Lost {
		to := string(lp.To)
		if to == "" {
			to = "?"
		}
		parts = append(parts, fmt.Sprintf("pod %d: %s->%s", lp.Pod, lp.From, to))
	}
	return strings.Join(parts, ", ")
}
