package conduct

import (
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// turn orders the checkpoints of a pod: by incarnation, then attempt.
type turn struct {
	inc     job.Incarnation
	attempt uint64
}

func (t turn) before(o turn) bool {
	return t.inc < o.inc || t.inc == o.inc && t.attempt < o.attempt
}

func conflict(text string) Done {
	return Done{Failure: &apierror.Error{Code: apierror.Refused, Text: text}}
}

func fine() Done { return Done{Reply: &podapi.PhaseReply{}} }

// phase is what a supervisor does with an op: the contract of podapi as the
// real one keeps it.
//
//	running (-> prepared) -> frozen -> sent -> captured -> unwritten (running again) -> written -> running
//	stopped -> rebuilt -> running; empty -> rebuilt; files go back before "rebuilt"
func (w *world) phase(p *wpod, q podapi.PhaseRequest) Done {
	r := turn{q.Incarnation, q.Attempt}
	switch {
	case q.Term < p.head.Term:
		return conflict("of an older term")
	case r.before(p.turn):
		return conflict("of an older checkpoint")
	case q.Incarnation > p.turn.inc && q.Op != podapi.OpStop && q.Op != podapi.OpRestore:
		return conflict("this incarnation has not begun here")
	case !p.void.before(r) && q.Op == podapi.OpAbandon:
		return fine()
	case !p.void.before(r):
		return conflict("the attempt is void")
	case r == p.turn && p.done[q.Op] && q.Op != podapi.OpSuspend && q.Op != podapi.OpContinue:
		return p.answer(q)
	}
	if w.chance(w.lazy / 4) {
		return Done{Failure: &apierror.Error{Code: apierror.NotNow, Text: "not now"}}
	}
	recovery := q.Op == podapi.OpStop || q.Op == podapi.OpLoad || q.Op == podapi.OpFiles || q.Op == podapi.OpRollback || q.Op == podapi.OpRestore || q.Op == podapi.OpRelease
	if q.Op == podapi.OpRestore && p.node.barren || recovery && w.chance(w.lazy/8) {
		return Done{Failure: &apierror.Error{Code: apierror.Impossible, Text: "something is broken"}}
	}
	p.settle(w.now)
	w.before(p, q, r)
	d := w.op(p, q, r)
	if d.Failure == nil {
		p.done[q.Op] = true
		w.law.did(r, q.Op, p.spec.Placement.Pod)
	}
	return d
}

// answer repeats what a finished op answered.
func (p *wpod) answer(q podapi.PhaseRequest) Done {
	d := fine()
	if p.spec.Spec.Files == string(job.FilesUndo) { // in some of the worlds
		d.Reply.Locks, d.Reply.Sum = q.Leaves, uint64(q.Epoch%2)
	}
	if q.Op == podapi.OpCaptureRecv {
		d.Reply.Bytes = p.memory
	}
	if q.Op == podapi.OpWrite {
		d.Reply.Written = &job.Written{Digest: "d", Files: map[string]job.File{"m": {Size: 10}}}
		if p.large {
			d.Reply.Bytes = warmMin
		}
	}
	return d
}

// begin makes r the checkpoint of the pod.
func (p *wpod) begin(q podapi.PhaseRequest, r turn) {
	p.head = q.Header
	if r != p.turn {
		p.turn, p.done = r, map[podapi.Op]bool{}
	}
	p.epoch = q.Epoch
}

func (w *world) op(p *wpod, q podapi.PhaseRequest, r turn) Done {
	if q.Live {
		if d, ok := w.liveOp(p, q, r); ok {
			return d
		}
	}
	stalled := p.state == "frozen" || p.state == "sent" || p.state == "captured" || p.state == "still"
	recovering := p.state == "stopped" || p.state == "rebuilt" || p.state == "empty"
	switch q.Op {
	case podapi.OpSuspend, podapi.OpContinue:
		if r.before(p.toggle) {
			return conflict("of an older wish")
		}
		p.toggle, p.suspend, p.since = r, q.Op == podapi.OpSuspend, w.now
		return fine()
	case podapi.OpPrepare, podapi.OpFreeze:
		if recovering || p.state == "written" || q.Epoch <= p.seen {
			return conflict("no freeze while " + p.state)
		}
		if q.Op == podapi.OpFreeze && p.asks && (p.state != "prepared" || r != p.turn) {
			return Done{Failure: &apierror.Error{Code: apierror.NotNow, Text: "a program wants to be asked before"}}
		}
		p.begin(q, r)
		p.state = map[podapi.Op]string{podapi.OpPrepare: "prepared", podapi.OpFreeze: "frozen"}[q.Op]
		if q.Op == podapi.OpPrepare && w.chance(w.lazy) {
			w.emit(p, "waits", nil)
		}
		w.after(time.Duration(q.DeadlineMS)*time.Millisecond, func() { w.thaw(p, r) })
		return fine()
	case podapi.OpAbandon:
		if recovering {
			return conflict("no checkpoint to abandon")
		}
		p.begin(q, r)
		if stalled {
			p.since = w.now
		}
		p.state, p.void = "running", r
		delete(p.taken, q.Epoch)
		return fine()
	case podapi.OpStop, podapi.OpLoad, podapi.OpFiles, podapi.OpRestore:
		return w.backOp(p, q, r)
	}
	return w.followOp(p, q, r)
}

// followOp carries out the ops that have their place after another one.
func (w *world) followOp(p *wpod, q podapi.PhaseRequest, r turn) Done {
	need := map[podapi.Op]string{
		podapi.OpCaptureSend: "frozen", podapi.OpCaptureRecv: "sent", podapi.OpPair: "captured", podapi.OpResume: "captured",
		podapi.OpWrite: "unwritten", podapi.OpCommit: "written", podapi.OpRollback: "stopped", podapi.OpRelease: "rebuilt",
	}[q.Op]
	if r != p.turn || p.state != need || q.Epoch != p.epoch {
		return conflict(string(q.Op) + " out of order: " + p.state)
	}
	switch q.Op {
	case podapi.OpCaptureSend:
		p.state = "sent"
	case podapi.OpCaptureRecv:
		p.taken[q.Epoch] = wimage{term: q.Term, attempt: q.Attempt, progress: p.progress, passed: p.passed, waits: p.waits}
		p.state = "captured"
	case podapi.OpResume:
		p.state, p.since = "unwritten", w.now
		if p.asks && w.chance(w.lazy) {
			w.emit(p, "objects", nil)
		}
	case podapi.OpWrite:
		if p.node.full {
			return Done{Failure: &apierror.Error{Code: apierror.NoSpace, Text: "the disk is full"}}
		}
		p.node.images[imageKey{q.Epoch, p.spec.Placement.Pod}] = p.taken[q.Epoch]
		p.state = "written"
	case podapi.OpCommit:
		p.state, p.seen = "running", q.Epoch
		p.taken = map[job.Epoch]wimage{q.Epoch: p.taken[q.Epoch]}
	case podapi.OpRollback:
		return w.goBack(p, q)
	case podapi.OpRelease:
		w.releasePod(p, q)
	}
	return p.answer(q)
}

// thaw is what a pod does by itself when its deadline passed in a stall.
func (w *world) thaw(p *wpod, r turn) {
	stalled := p.state == "prepared" || p.state == "frozen" || p.state == "sent" || p.state == "captured"
	if !p.dead && stalled && p.turn == r {
		p.state, p.since, p.void = "running", w.now, r
	}
}

func (w *world) backOp(p *wpod, q podapi.PhaseRequest, r turn) Done {
	if q.Op == podapi.OpStop {
		if p.state == "empty" {
			return conflict("a pod that is being built")
		}
		p.begin(q, r)
		p.state = "stopped"
		return p.answer(q)
	}
	if (q.Op == podapi.OpLoad || q.Op == podapi.OpFiles) && p.state == "stopped" && r == p.turn {
		return fine()
	}
	if p.state != "empty" && p.state != "rebuilt" {
		return conflict("cannot restore: " + p.state)
	}
	p.begin(q, r)
	if q.Op == podapi.OpLoad || q.Op == podapi.OpFiles {
		return fine()
	}
	return w.goBack(p, q)
}

// goBack puts the ranks back to an epoch.
func (w *world) goBack(p *wpod, q podapi.PhaseRequest) Done {
	if q.Epoch == 0 && q.Op == podapi.OpRestore {
		if len(w.law.committed) > 0 && w.st.Jobs[p.spec.Job].Incarnation == q.Incarnation && p.spec.Job == 1 {
			w.fail("pod %d starts again, and the job has a checkpoint", p.spec.Placement.Pod)
		}
		p.state = "rebuilt"
		return fine()
	}
	if !w.law.committed[q.Epoch] {
		w.fail("pod %d returns to epoch %d, which is not committed", p.spec.Placement.Pod, q.Epoch)
	}
	im, have := p.taken[q.Epoch] // a survivor's own backing
	if q.Op == podapi.OpRestore {
		im, have = p.node.images[imageKey{q.Epoch, p.spec.Placement.Pod}]
	}
	if !have || im.bad {
		return conflict("no image to go back to")
	}
	p.taken = map[job.Epoch]wimage{q.Epoch: im}
	if r := w.law.epochs[q.Epoch]; im.attempt != r.attempt {
		w.fail("pod %d returns to an image of epoch %d of another checkpoint", p.spec.Placement.Pod, q.Epoch)
	}
	p.state, p.whole, p.progress = "rebuilt", q.Epoch, im.progress // a suspension outlives it
	p.passed, p.waits, p.asked = im.passed, im.waits, 0
	p.cut, p.ended = im, false
	return fine()
}
