package lead

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// actor carries out the conductor's actions, each in a goroutine of its own.
type actor struct {
	peers   Peers
	propose func(context.Context, scheduler.Command) error
	state   func() *scheduler.State
	relay   Relay // nil: every pod is asked by a request of its own
}

// batch splits the actions of a step into batches that go through the tree, and the
// rest.
func (a *actor) batch(acts []conduct.Action) (rest []conduct.Action, batches [][]conduct.Action) {
	if a == nil || a.relay == nil || len(acts) <= a.relay.Width() {
		return acts, nil
	}
	var asks []nodeapi.Ask
	var of []conduct.Action
	var k asker
	for _, act := range acts {
		if ask, ok := k.of(act); ok {
			asks, of = append(asks, ask), append(of, act)
		} else {
			rest = append(rest, act)
		}
	}
	taken := make([]bool, len(of))
	for _, group := range a.relay.Wide(asks) {
		batch := make([]conduct.Action, len(group))
		for i, at := range group {
			batch[i], taken[at] = of[at], true
		}
		batches = append(batches, batch)
	}
	for i, act := range of {
		if !taken[i] {
			rest = append(rest, act)
		}
	}
	return rest, batches
}

// callAll carries out a batch, and returns a Done for every action of it.
func (a *actor) callAll(ctx context.Context, batch []conduct.Action) []conduct.Done {
	asks := make([]nodeapi.Ask, len(batch))
	var k asker
	for i, act := range batch {
		asks[i], _ = k.of(act) // batch took only those that have one
	}
	out := make([]conduct.Done, len(batch))
	for i, d := range a.relay.Call(ctx, asks) {
		out[i] = doneOf(batch[i], d)
	}
	return out
}

// listsMany reports whether an action has the address book of a large job. It then goes through the tree even
// alone, which shortens the book: in a restart each pod is asked as soon as it is ready.
func (a *actor) listsMany(act conduct.Action) bool {
	switch act := act.(type) {
	case conduct.StartPod:
		return a.relay != nil && len(act.Spec.Book) > a.relay.Width()
	case conduct.Call:
		return a.relay != nil && len(act.Request.Book) > a.relay.Width()
	}
	return false
}

// do carries out an action that is answered by a Done, and returns that.
func (a *actor) do(ctx context.Context, act conduct.Action) conduct.Done {
	if a.listsMany(act) {
		return a.callAll(ctx, []conduct.Action{act})[0]
	}
	switch act := act.(type) {
	case conduct.Propose:
		return a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error { return a.propose(ctx, act.Command) })
	case conduct.StartPod:
		return a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error {
			return a.peers.Call(ctx, act.Node, http.MethodPost, "/v1/node/start", act.Spec, nil)
		})
	case conduct.KillPod:
		r := killOf(act)
		return a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error {
			return a.peers.Call(ctx, act.Node, http.MethodPost, "/v1/node/kill", r, nil)
		})
	case conduct.Call:
		return a.phase(ctx, act)
	case conduct.Copy:
		return a.copy(ctx, act)
	case conduct.Standby:
		return a.standby(ctx, act)
	case conduct.Seal:
		return a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error { return a.seal(ctx, act) })
	case conduct.PullBarriers:
		return a.pullBarriers(ctx, act)
	case conduct.Drop:
		return a.timed(ctx, act.Ref, nodeapi.ShortMax, func(ctx context.Context) error { return a.drop(ctx, act) })
	case conduct.ReadCPU:
		return a.readCPU(ctx, act)
	case conduct.AskSilence:
		var out podapi.Silence
		d := a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error {
			return a.peers.Call(ctx, act.Node, http.MethodGet, nodeapi.PodPath(job.PodID{Job: act.Job, Pod: act.Pod}, podapi.PathSilence), nil, &out)
		})
		d.Silence = &out
		return d
	}
	return conduct.Done{Failure: &apierror.Error{Code: apierror.Internal, Text: fmt.Sprintf("no such action %T", act)}}
}

// timed runs do within its time and classifies its error.
func (a *actor) timed(ctx context.Context, ref conduct.Ref, timeout time.Duration, do func(context.Context) error) conduct.Done {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return conduct.Done{Ref: ref, Failure: failure(do(ctx))}
}

// failure turns err into the form that the conductor takes. If err is not an apierror.Error, no
// answer arrived and the outcome is not known. An internal error suggests no exit status.
func failure(err error) *apierror.Error {
	if err == nil {
		return nil
	}
	f := &apierror.Error{Code: apierror.Unavailable, Text: err.Error()}
	var e *apierror.Error
	if errors.As(err, &e) {
		f.Code = e.Code
		if e.Exit != job.ExitInternal {
			f.Exit = e.Exit
		}
	}
	return f
}

// phase sends one op to a pod.
func (a *actor) phase(ctx context.Context, act conduct.Call) conduct.Done {
	ctx, cancel := context.WithTimeout(ctx, act.Timeout)
	defer cancel()
	reply, err := a.peers.PostPhase(ctx, act.Node, job.PodID{Job: act.Job, Pod: act.Pod}, act.Request)
	return conduct.Done{Ref: act.Ref, Reply: reply, Failure: failure(err)}
}

// standby brings a pod on standby forward.
func (a *actor) standby(ctx context.Context, act conduct.Standby) conduct.Done {
	r := nodeapi.StandbyRequest{Spec: act.Spec, Epoch: act.Epoch, Digest: act.Digest, From: act.From, Most: act.Most}
	var out nodeapi.StandbyReply
	d := a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error {
		return a.peers.Call(ctx, act.Node, http.MethodPost, "/v1/node/standby", r, &out)
	})
	d.Reply = &podapi.PhaseReply{Bytes: out.Bytes}
	return d
}

// copy makes a node hold an image.
func (a *actor) copy(ctx context.Context, act conduct.Copy) conduct.Done {
	r := copyOf(act)
	var out nodeapi.CopyReply
	d := a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error {
		return a.peers.Call(ctx, act.To, http.MethodPost, "/v1/node/copy", r, &out)
	})
	return copyDone(d, r, out)
}

// copyDone adds what a node said of a copy to the Done of the call.
func copyDone(d conduct.Done, r nodeapi.CopyRequest, out nodeapi.CopyReply) conduct.Done {
	if d.Failure != nil {
		return d
	}
	d.Damaged, d.Spoiled = out.Damaged, out.Spoiled
	switch {
	case out.Hopeless(r):
		d.Failure = &apierror.Error{Code: apierror.NoCopy, Text: out.Failed}
	case out.Full:
		d.Failure = &apierror.Error{Code: apierror.NoSpace, Text: out.Failed}
	case out.Failed != "":
		d.Failure = &apierror.Error{Code: apierror.Impossible, Text: out.Failed}
	}
	return d
}

// seal makes a holder write the COMMITTED record.
func (a *actor) seal(ctx context.Context, act conduct.Seal) error {
	r, err := sealOf(act)
	if err != nil {
		return err
	}
	return a.peers.Call(ctx, act.Node, http.MethodPost, "/v1/node/seal", r, nil)
}

// pullBarriers asks a pod for every PMI barrier at which it arrived.
func (a *actor) pullBarriers(ctx context.Context, act conduct.PullBarriers) conduct.Done {
	ctx, cancel := context.WithTimeout(ctx, act.Timeout)
	defer cancel()
	var out []podapi.Barrier
	err := a.peers.Call(ctx, act.Node, http.MethodGet, nodeapi.PodPath(job.PodID{Job: act.Job, Pod: act.Pod}, podapi.PathBarriers), nil, &out)
	return conduct.Done{Ref: act.Ref, Failure: failure(err), Barriers: out}
}

// readCPU asks a node for the CPU time of lampause's processes.
func (a *actor) readCPU(ctx context.Context, act conduct.ReadCPU) conduct.Done {
	var used time.Duration
	d := a.timed(ctx, act.Ref, act.Timeout, func(ctx context.Context) error {
		return a.peers.Call(ctx, act.Node, http.MethodPost, "/v1/node/cpu", act.Job, &used)
	})
	d.CPU = used
	return d
}

// prefetch is not answered: the copy that follows fetches whatever is missing.
func (a *actor) prefetch(ctx context.Context, act conduct.Prefetch) error {
	ctx, cancel := context.WithTimeout(ctx, act.Timeout)
	defer cancel()
	r := nodeapi.PrefetchRequest{Job: act.Job, Epoch: act.Epoch, Pod: act.Pod, From: act.From, Owner: nodeapi.Owner{UID: act.UID, GID: act.GID}}
	return a.peers.Call(ctx, act.To, http.MethodPost, "/v1/node/prefetch", r, nil)
}

// drop is not repeated: what is missed is swept later.
func (a *actor) drop(ctx context.Context, act conduct.Drop) error {
	ctx, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
	defer cancel()
	return a.peers.Call(ctx, act.Node, http.MethodPost, "/v1/node/drop", nodeapi.DropRequest{Job: act.Job, Epoch: act.Epoch, Finished: act.Finished}, nil)
}
