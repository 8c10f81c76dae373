package conduct

import (
	"slices"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

// law is what the world remembers in order to notice what may never happen.
type law struct {
	epochs    map[job.Epoch]turn                           // in which an epoch number was frozen
	ops       map[turn]map[podapi.Op]map[job.PodIndex]bool // done so far
	committed map[job.Epoch]bool                           // ever
	moved     map[job.Epoch]job.Incarnation                // live epochs, with the recovery that each was committed for
	claims    map[string]turn                              // to put files back
	live      map[*scope]bool                              // scratch of audit
}

func newLaw() law {
	return law{epochs: map[job.Epoch]turn{}, ops: map[turn]map[podapi.Op]map[job.PodIndex]bool{}, committed: map[job.Epoch]bool{}, claims: map[string]turn{}, moved: map[job.Epoch]job.Incarnation{}, live: map[*scope]bool{}}
}

// did notes that a pod has done an op.
func (l *law) did(r turn, op podapi.Op, p job.PodIndex) {
	if l.ops[r] == nil {
		l.ops[r] = map[podapi.Op]map[job.PodIndex]bool{}
	}
	if l.ops[r][op] == nil {
		l.ops[r][op] = map[job.PodIndex]bool{}
	}
	l.ops[r][op][p] = true
}

// before judges an op that a pod is about to carry out: numbers of epochs are
// never used twice, and between two ops of a stall or a recovery lies a barrier
// of all pods that take part.
func (w *world) before(p *wpod, q podapi.PhaseRequest, r turn) {
	j := w.st.Jobs[p.spec.Job]
	if q.Op == podapi.OpFreeze {
		if was, used := w.law.epochs[q.Epoch]; used && was != r {
			w.fail("epoch %d is taken in checkpoint %v and again in %v", q.Epoch, was, r)
		}
		w.law.epochs[q.Epoch] = r
	}
	if q.Op == podapi.OpCommit && !w.law.committed[q.Epoch] {
		w.fail("pod %d told that epoch %d is committed", p.spec.Placement.Pod, q.Epoch)
	}
	if q.Op == podapi.OpCommit && len(j.Epochs) > 0 && (q.Oldest == 0 || q.Oldest > j.Oldest()) {
		w.fail("pod %d told that epoch %d is the oldest needed, and files may have to return to %d", p.spec.Placement.Pod, q.Oldest, j.Oldest())
	}
	if j.Incarnation == q.Incarnation && j.Spec.Undoes() {
		w.beforeFiles(j, p, q, r)
	}
	earlier := map[podapi.Op]podapi.Op{
		podapi.OpCaptureSend: podapi.OpFreeze, podapi.OpCaptureRecv: podapi.OpCaptureSend,
		podapi.OpPair: podapi.OpCaptureRecv, podapi.OpResume: podapi.OpCaptureRecv, podapi.OpRollback: podapi.OpStop,
	}[q.Op]
	if q.Op == podapi.OpResume && len(w.law.ops[r][podapi.OpPair]) > 0 {
		earlier = podapi.OpPair
	}
	if earlier == "" || w.law.ops[r] == nil {
		return
	}
	for _, o := range j.Pods {
		lost := q.Op == podapi.OpRollback && slices.Contains(q.Lost, o.Index)
		if !lost && !w.law.ops[r][earlier][o.Index] && j.Incarnation == q.Incarnation {
			w.fail("%s on pod %d before %s on pod %d", q.Op, p.spec.Placement.Pod, earlier, o.Index)
		}
	}
}

// freezes judges a leader that begins to freeze the pods of a job: all programs that it knows of
// were asked, so no rank stands still for the callbacks of another one.
func (w *world) freezes(l *wleader, a Action) {
	x, ok := a.(Call)
	if !ok || x.Request.Op != podapi.OpFreeze {
		return
	}
	c := l.core.jobs[x.Job]
	if c == nil || c.ckpt == nil || c.ckpt.stepped != w.now { // a repetition
		return
	}
	for p, asks := range c.asks {
		if asks && !w.law.ops[turn{c.inc, c.ckpt.attempt}][podapi.OpPrepare][p] {
			w.fail("freeze before the programs of pod %d were asked", p)
		}
	}
}

// beforeFiles judges a recovery that takes the job's files along: they go back while
// nobody can write them, wherever he is, and before any rank does, who opens them.
func (w *world) beforeFiles(j *scheduler.Job, p *wpod, q podapi.PhaseRequest, r turn) {
	switch q.Op {
	case podapi.OpFiles:
		for _, n := range w.order {
			for o := range n.there {
				if n.up && o.computing(w.now) {
					w.fail("files go back on pod %d while the ranks on %s compute", p.spec.Placement.Pod, n.id)
				}
			}
		}
		if was, used := w.law.claims[q.Claim]; q.Claim == "" || used && was != r {
			w.fail("files go back in %v with the claim %q of %v", r, q.Claim, was)
		}
		w.law.claims[q.Claim] = r
	case podapi.OpRollback, podapi.OpRestore:
		for _, o := range j.Pods {
			if !w.law.ops[r][podapi.OpFiles][o.Index] {
				w.fail("%s on pod %d before the files of pod %d are back", q.Op, p.spec.Placement.Pod, o.Index)
			}
		}
	}
}

// followed judges what the log made of a command.
func (w *world) followed(was *scheduler.State, c scheduler.Command) {
	j := w.st.Jobs[1]
	if was == nil || j == nil || was.Jobs[1] == nil {
		return
	}
	o := was.Jobs[1]
	if j.Incarnation != o.Incarnation && j.Recovery != nil && j.Recovery.Live != 0 {
		if o.Tentative == nil || o.Tentative.Epoch != j.Recovery.Live {
			w.fail("a move from epoch %d, which is not tentative", j.Recovery.Live)
		}
		w.law.moved[j.Recovery.Live] = j.Incarnation
		w.moves++
	}
	for _, e := range j.Epochs {
		if o.Find(e.Epoch) != nil {
			continue
		}
		if c.Commit == nil || o.State != job.Running || o.Tentative == nil || o.Tentative.Epoch != e.Epoch || w.law.committed[e.Epoch] {
			w.fail("epoch %d committed while %s", e.Epoch, o.State)
		}
		w.law.committed[e.Epoch] = true
		w.durable(j, e)
	}
	if c.End != nil && c.End.Code == 0 && j.State == job.Done && o.State != job.Done {
		w.completed(j)
	}
}

// durable judges an epoch that was just committed: every image is where the
// log says, of the same checkpoint, and on as many nodes as were wanted and there.
func (w *world) durable(j *scheduler.Job, e scheduler.Epoch) {
	for _, im := range e.Images {
		for _, h := range im.Holders {
			got, ok := w.nodes[h].images[imageKey{e.Epoch, im.Pod}]
			if !ok || got.attempt != e.Attempt {
				w.fail("epoch %d committed, and %s has no image of pod %d of that checkpoint", e.Epoch, h, im.Pod)
			}
		}
	}
}

// completed judges a job that ended well: every pod computed all of its work.
func (w *world) completed(j *scheduler.Job) {
	for _, p := range j.Pods {
		if o := w.nodes[p.Node].pods[p.Index]; o != nil && (!o.ended || o.progress < w.work || o.passed < barriers) {
			w.fail("the job ended well, and pod %d had done %v of %v", p.Index, o.progress, w.work)
		}
	}
}

// check looks for what may never be, whatever happened.
func (w *world) check() {
	var computes [maxPods]*wpod
	var first *wpod
	for _, n := range w.order {
		for i, p := range n.pods {
			if p == nil || !n.up || !p.computing(w.now) {
				continue
			}
			if o := computes[i]; o != nil {
				w.fail("pod %d computes on %s and on %s", i, o.node.id, n.id)
			}
			computes[i] = p
			if first != nil && first.head.Incarnation != p.head.Incarnation {
				w.fail("pods of incarnations %d and %d compute", first.head.Incarnation, p.head.Incarnation)
			}
			first = p
		}
	}
}

// releasePod lets the ranks go on, which may be only when those of all pods
// are back at the same cut and no former build of a lost pod can compute.
func (w *world) releasePod(p *wpod, q podapi.PhaseRequest) {
	p.state, p.since, p.seen = "running", w.now, max(p.seen, q.Epoch)
	w.released++
	w.arrive(p)
	j := w.st.Jobs[p.spec.Job]
	if j.Incarnation != q.Incarnation {
		return
	}
	for _, sp := range j.Pods {
		n := w.nodes[sp.Node]
		if n == nil || !n.up || n.pods[sp.Index] == nil {
			continue
		}
		o := n.pods[sp.Index]
		if o.whole != q.Epoch || o.turn.inc != q.Incarnation {
			w.fail("pod %d released while pod %d is %s", p.spec.Placement.Pod, sp.Index, o.state)
		}
		if o.cut.attempt != p.cut.attempt {
			w.fail("epoch %d: pods of different checkpoints", q.Epoch)
		}
	}
	if j.Recovery == nil {
		return
	}
	for _, old := range j.Recovery.Old {
		if o := w.nodes[old.Place.Node].pods[old.Pod]; o != nil && o.spec.Incarnation < j.Pods[old.Pod].Built && o.lease > w.now && o.state != "empty" && (!q.Live || o.state != "stopped") {
			w.fail("pod %d released, and a former build of pod %d on %s has a lease", p.spec.Placement.Pod, old.Pod, old.Place.Node)
		}
	}
}

// audit looks into a leader: whoever waits must wait for something that ends.
func (w *world) audit(l *Leader) {
	live := w.law.live
	clear(live)
	for _, c := range l.calls {
		if !c.scope.over {
			live[c.scope] = true
		}
		if c.retryAt == 0 && c.late == 0 {
			w.fail("request %d has no deadline", c.ref)
		}
	}
	for _, c := range l.jobs {
		if why := c.stuck(live); why != "" {
			w.fail("job %v: %s, and nothing would end that", c.id, why)
		}
	}
}

// stuck says what a conductor waits for in vain.
func (c *conductor) stuck(live map[*scope]bool) string {
	mine := live[c.scope]
	switch {
	case c.mode != c.wantMode() || c.inc != c.j.Incarnation:
		return "it does not follow the log"
	case c.busy && !mine:
		return "an end or a recovery is proposed"
	case c.mode == launching && !mine && len(c.gone) == 0:
		return "pods are started"
	case c.mode == recovering && c.rec == nil && !mine:
		return "a recovery was not begun"
	case c.mode == recovering && c.rec != nil && !mine && (c.rec.left > 0 && c.rec.files.done || c.rec.released || len(c.l.guard.wake) == 0):
		return "a recovery is under way"
	case c.mode == running && c.ckpt != nil && !live[c.ckpt.scope]:
		return "a checkpoint is under way: " + string(c.ckpt.phase)
	case c.move != nil && c.ckpt == nil && !live[c.move.scope] && (c.move.begun > 0 || !mine):
		return "a move is under way"
	case c.mode == running && c.telling > 0 && !mine:
		return "pods are told of a checkpoint"
	case c.mode == running && c.suspend.sending && !mine:
		return "pods are told to stand still or to go on"
	case c.mode == running && c.telling < 0:
		return "more pods were told than there are"
	case c.mode == ending && (c.closing.left > 0 || c.closing.asked) && !mine:
		return "pods are taken away"
	}
	return ""
}
