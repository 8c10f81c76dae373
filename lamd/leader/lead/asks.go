package lead

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler/conduct"
)

// askOf returns an action as a request that can travel through the tree with others;
// false for actions that cannot. OpWrite and copies that are not urgent go directly,
// because what follows them does not wait for the other pods.
func askOf(act conduct.Action) (nodeapi.Ask, bool) {
	switch a := act.(type) {
	case conduct.Call:
		return newAsk(a.Ref, a.Node, job.PodID{Job: a.Job, Pod: a.Pod}, a.Timeout, nodeapi.Phase, a.Request, string(a.Request.Op)), a.Request.Op != podapi.OpWrite
	case conduct.StartPod:
		return newAsk(a.Ref, a.Node, job.PodID{Job: a.Job, Pod: a.Pod}, a.Timeout, nodeapi.Start, a.Spec, ""), true
	case conduct.KillPod:
		return newAsk(a.Ref, a.Node, job.PodID{Job: a.Job, Pod: a.Pod}, a.Timeout, nodeapi.Kill, killOf(a), ""), true
	case conduct.Copy:
		return newAsk(a.Ref, a.To, job.PodID{Job: a.Job, Pod: a.Pod}, a.Timeout, nodeapi.Copy, copyOf(a), ""), a.Urgent
	case conduct.Seal:
		r, err := sealOf(a)
		step := ""
		if r.Commit.Brief { // apart from the large ones, which would travel with them
			step = "brief"
		}
		return newAsk(a.Ref, a.Node, job.PodID{Job: a.Job.ID}, a.Timeout, nodeapi.Seal, r, step), err == nil
	case conduct.ReadCPU:
		return newAsk(a.Ref, a.Node, job.PodID{Job: a.Job}, a.Timeout, nodeapi.CPU, struct{}{}, ""), true
	case conduct.PullBarriers:
		return newAsk(a.Ref, a.Node, job.PodID{Job: a.Job, Pod: a.Pod}, a.Timeout, nodeapi.Barriers, struct{}{}, ""), true
	}
	return nodeapi.Ask{}, false
}

// asker is askOf for the actions of one step. The COMMITTED record of an epoch grows with the job
// and is the same for all that keep it: it is encoded once, and their asks share it.
type asker struct {
	seal conduct.Seal // the last one
	ask  nodeapi.Ask  // ... and what became of it
}

func (k *asker) of(act conduct.Action) (nodeapi.Ask, bool) {
	s, seal := act.(conduct.Seal)
	seal = seal && nodeapi.KeepsRecord(s.Epoch, s.Pods)
	if seal && s.Job == k.seal.Job && s.Epoch.Epoch == k.seal.Epoch.Epoch {
		return newAsk(s.Ref, s.Node, k.ask.Pod, s.Timeout, nodeapi.Seal, k.ask.Body, ""), true
	}
	ask, ok := askOf(act)
	if seal && ok {
		k.seal, k.ask = s, ask
	}
	return ask, ok
}

func newAsk(ref conduct.Ref, node job.NodeID, id job.PodID, timeout time.Duration, kind nodeapi.Kind, body any, step string) nodeapi.Ask {
	return nodeapi.Ask{Ref: uint64(ref), Node: node, Pod: id, Kind: kind, Step: step, Body: body, Timeout: timeout}
}

func killOf(a conduct.KillPod) nodeapi.KillRequest {
	return nodeapi.KillRequest{Job: a.Job, Pod: a.Pod, UpTo: a.UpTo, Drain: a.Drain, Final: a.Final}
}

func copyOf(a conduct.Copy) nodeapi.CopyRequest {
	return nodeapi.CopyRequest{
		Job: a.Job, Epoch: a.Epoch, Pod: a.Pod, From: a.From, Written: a.Written, Urgent: a.Urgent, Digests: a.Digests,
		Owner: nodeapi.Owner{UID: a.UID, GID: a.GID, Groups: a.Groups},
	}
}

// sealOf is the request that a Seal stands for.
func sealOf(a conduct.Seal) (nodeapi.SealRequest, error) {
	if !nodeapi.KeepsRecord(a.Epoch, a.Pods) {
		return nodeapi.SealRequest{Commit: nodeapi.Briefly(a.Job, a.Epoch)}, nil
	}
	c, err := nodeapi.Sealed(a.Job, a.Epoch)
	return nodeapi.SealRequest{Commit: c}, err
}

// doneOf turns the outcome of an action's Ask into the action's Done.
func doneOf(act conduct.Action, a nodeapi.Done) conduct.Done {
	done := conduct.Done{Ref: conduct.Ref(a.Ref), Failure: failure(a.Err())}
	read := func(out any) bool {
		if err := json.Unmarshal(a.Reply, out); err != nil && done.Failure == nil {
			done.Failure = failure(fmt.Errorf("malformed answer: %w", err))
		}
		return done.Failure == nil
	}
	switch act := act.(type) {
	case conduct.Call:
		if read(&done.Reply) && done.Reply == nil {
			done.Failure = failure(errors.New("an answer without a reply"))
		}
	case conduct.Copy:
		var out nodeapi.CopyReply
		if read(&out) {
			return copyDone(done, copyOf(act), out)
		}
	case conduct.PullBarriers:
		read(&done.Barriers)
	case conduct.ReadCPU:
		read(&done.CPU)
	}
	return done
}
