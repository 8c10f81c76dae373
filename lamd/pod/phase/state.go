package phase

import (
	"maps"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause"
)

// attempt identifies an attempt of the leader. Attempts are ordered by
// incarnation, then number.
type attempt struct {
	Incarnation job.Incarnation `json:"incarnation"`
	Number      uint64          `json:"attempt"`
}

func (a attempt) before(o attempt) bool {
	return a.Incarnation < o.Incarnation || a.Incarnation == o.Incarnation && a.Number < o.Number
}

// State is the pure core of the leader's ops: which op may run now,
// which is answered from memory, which is refused. It is a value; it knows no
// clock and no engine.
type State struct {
	Job      job.ID
	Term     uint64
	Attempt  attempt
	Stage    stage
	Epoch    job.Epoch // of the current attempt
	Seen     job.Epoch // newest committed epoch that this pod knows
	Void     attempt   // this attempt and all before it are void
	Switch   attempt   // of the newest suspend or continue; an older one is stale
	Live     bool      // the current attempt is part of a move
	Deadline time.Duration
	Patience time.Duration                   // from any progress to the deadline
	Replies  map[podapi.Op]podapi.PhaseReply // of the current attempt
}

// Restored reports whether the pod has ranks that are whole: not while it waits for
// a restore, nor after one that failed.
func (p State) Restored() bool { return p.Stage.ranks == whole }

// verdict is the core's decision on a request.
type verdict struct {
	run     bool               // carry it out
	cached  *podapi.PhaseReply // answer this instead
	refusal *apierror.Error    // or refuse it
	preempt bool               // first give up what the older attempt left unfinished
	rename  bool               // the request starts a new incarnation
}

func refuse(code apierror.Code, format string, args ...any) verdict {
	return verdict{refusal: apierror.New(code, format, args...)}
}

// admit judges a request against the state; it changes nothing.
func (p State) admit(q podapi.PhaseRequest) verdict {
	r := attempt{q.Incarnation, q.Attempt}
	switch {
	case q.Job != p.Job:
		return refuse(apierror.Refused, "this is a pod of job %d, not %d", p.Job, q.Job)
	case q.Term < p.Term:
		return refuse(apierror.Stale, "stale: term %d, the pod has seen %d", q.Term, p.Term)
	case r.before(p.Attempt):
		return refuse(apierror.Stale, "stale: incarnation %d attempt %d, the pod is at %d/%d",
			q.Incarnation, q.Attempt, p.Attempt.Incarnation, p.Attempt.Number)
	}
	if q.Incarnation > p.Attempt.Incarnation && q.Op != podapi.OpStop && q.Op != podapi.OpRestore {
		return refuse(apierror.Refused, "%s in incarnation %d: it has not been started here by a stop or restore", q.Op, q.Incarnation)
	}
	if q.Op == podapi.OpAbandon && !p.Void.before(r) {
		return verdict{cached: &podapi.PhaseReply{}} // given up by the pod itself
	}
	if !p.Void.before(r) {
		return refuse(apierror.NotNow, "attempt %d is void: this pod gave it up", q.Attempt) // another attempt may succeed
	}
	if r == p.Attempt {
		if reply, ok := p.Replies[q.Op]; ok {
			return verdict{cached: &reply}
		}
	}
	if (q.Op == podapi.OpSuspend || q.Op == podapi.OpContinue) && r.before(p.Switch) {
		return refuse(apierror.Stale, "stale: %s of attempt %d, the pod has heard %d", q.Op, q.Attempt, p.Switch.Number)
	}
	v := p.permit(q, r)
	v.rename = v.run && q.Incarnation > p.Attempt.Incarnation
	return v
}

// permit judges an op of an attempt that is entitled to run. pause decides whether a step may follow
// the previous one.
func (p State) permit(q podapi.PhaseRequest, r attempt) verdict {
	at, current := p.Stage, r == p.Attempt
	ok, preempt := false, false
	switch q.Op {
	case podapi.OpPrepare, podapi.OpFreeze:
		ok = !at.recovering() && at.Image != pause.Durable // a written epoch may be committed: only the log knows
		if ok && q.Epoch <= p.Seen {
			return refuse(apierror.Refused, "epoch %d is not above the committed %d", q.Epoch, p.Seen)
		}
		asked := q.Op == podapi.OpFreeze && at.prepared && current && q.Epoch == p.Epoch
		preempt = at != idle() && !asked
	case podapi.OpStop:
		ok, preempt = at.ranks != unbuilt, at.stalled() || at.Image == pause.Unwritten && !at.recovering()
		if q.Live {
			ok, preempt = at.still && q.Epoch == p.Epoch, false
		}
	case podapi.OpLoad:
		ok = at.ranks == unbuilt || current && at.permits(podapi.OpRollback)
	case podapi.OpFiles:
		ok = at.rebuildable() || at.Phase == pause.Stopped && current
	case podapi.OpInputs, podapi.OpRestore:
		ok = at.rebuildable()
	case podapi.OpAbandon: // if it has overtaken its own freeze, an older attempt may be under way here
		ok, preempt = !at.recovering(), at != idle() && !current
	case podapi.OpSuspend, podapi.OpContinue:
		ok = true
	case podapi.OpPair:
		ok = current && q.Epoch == p.Epoch && at.permits(podapi.OpResume)
	case podapi.OpRollback: // the epoch to go back to is named here for the first time
		ok = current && at.permits(q.Op)
	case podapi.OpCaptureSend, podapi.OpCaptureRecv, podapi.OpResume, podapi.OpWrite, podapi.OpCommit, podapi.OpRelease:
		ok = current && q.Epoch == p.Epoch && at.permits(q.Op)
	default:
		return refuse(apierror.Malformed, "unknown op %q", q.Op)
	}
	if !ok {
		return refuse(apierror.Refused, "%s out of order: the pod is %s (attempt %d, epoch %d)", q.Op, at, p.Attempt.Number, p.Epoch)
	}
	return verdict{run: true, preempt: preempt}
}

// begin records that an admitted op is being carried out.
func (p State) begin(q podapi.PhaseRequest, now time.Duration) State {
	p.Term = q.Term
	if q.Op == podapi.OpSuspend || q.Op == podapi.OpContinue {
		p.Switch = attempt{q.Incarnation, q.Attempt}
		return p
	}
	if r := (attempt{q.Incarnation, q.Attempt}); r != p.Attempt {
		p.Attempt, p.Replies = r, nil
	}
	p.Epoch, p.Live = q.Epoch, q.Live
	p.Patience = time.Duration(q.DeadlineMS) * time.Millisecond
	return p.progressed(now)
}

// progressed starts the time to the deadline again.
func (p State) progressed(now time.Duration) State {
	p.Deadline = now + p.Patience
	return p
}

// finish records the end of an op: its reply when it succeeded.
func (p State) finish(op podapi.Op, reply podapi.PhaseReply, ok bool) State {
	if op == podapi.OpSuspend || op == podapi.OpContinue {
		return p // they belong to no attempt
	}
	if !ok {
		p.Stage = p.Stage.failed(op)
		return p
	}
	p.Stage = p.Stage.after(op)
	p.Stage.still = p.Live && (op == podapi.OpResume || op == podapi.OpWrite)
	switch op {
	case podapi.OpCommit:
		p.Seen = p.Epoch
	case podapi.OpAbandon:
		p.Void = p.Attempt // also for its ops that are still on their way
	case podapi.OpRelease:
		p.Seen = max(p.Seen, p.Epoch)
	}
	replies := map[podapi.Op]podapi.PhaseReply{}
	maps.Copy(replies, p.Replies)
	replies[op] = reply
	p.Replies = replies
	return p
}

// expired reports whether a stalled pod has to go on by itself.
func (p State) expired(now time.Duration) bool {
	return p.Stage.stalled() && now >= p.Deadline
}

// voided is the state after the pod gave up the current attempt.
func (p State) voided() State {
	p.Void, p.Stage, p.Replies = p.Attempt, idle(), nil
	return p
}
