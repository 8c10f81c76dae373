package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// RelayBarrier passes a pod's arrival at a PMI barrier to the leader and its answer
// back; if the leader is lost, the supervisor asks again. Only the supervisor of a
// pod on this node may say that the pod arrived: with a forged arrival anybody could
// mix up the addresses that another user's ranks exchange, or let them run past a
// barrier.
func (n *Node) RelayBarrier(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(io.LimitReader(r.Body, nodeapi.MaxBody))
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "barrier: %w", err))
		return
	}
	var f podapi.Barrier
	if err := json.Unmarshal(body, &f); err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "barrier: %w", err))
		return
	}
	if err := n.agent.checkCaller(r, "barrier", job.PodID{Job: f.Job, Pod: f.Pod}); err != nil {
		apierror.Write(w, err)
		return
	}
	var out nodeapi.BarrierAnswer
	if err := n.cfg.Leader.Call(r.Context(), "/v1/fence", json.RawMessage(body), &out); err != nil {
		apierror.Write(w, err)
		return
	}
	if out.Sent == "" {
		nodeapi.WriteJSON(w, out.BarrierReply)
		return
	}
	if p, ok := n.pods.get(job.PodID{Job: f.Job, Pod: f.Pod}); ok {
		if x := p.exchange.Load(); x != nil && x.Name == out.Sent {
			p.exchange.CompareAndSwap(x, nil)
			w.Header().Set("Content-Type", "application/json")
			_ = x.WriteReply(w) // the supervisor asks again
			return
		}
	}
	// The supervisor asks again, and then gets an answer of its own.
	apierror.Write(w, apierror.New(apierror.Unavailable, "barrier %d: its data are no longer on this node", f.Seq))
}

// Met keeps the data of a PMI barrier for a pod that waits there.
//
// Expected errors: apierror.NoSuch.
func (n *Node) Met(id job.PodID, x nodeapi.Exchange) error {
	p, ok := n.pods.get(id)
	if !ok {
		return apierror.New(apierror.NoSuch, "no pod %v", id)
	}
	p.exchange.Store(&x)
	return nil
}

// checkCaller checks a caller that speaks for a pod: it must be the job's owner or the user
// who runs this daemon, for a pod that is on this node. Supervisors run as one of the two.
//
// Expected errors: apierror.Forbidden, apierror.NoSuch.
func (a *agent) checkCaller(r *http.Request, what string, id job.PodID) error {
	c, ok := control.CallerOf(r.Context())
	if !ok {
		return apierror.New(apierror.Forbidden, "%s: caller not known", what)
	}
	spec, err := a.pods.specOf(id)
	if errors.Is(err, fs.ErrNotExist) {
		return apierror.New(apierror.NoSuch, "%s: node %s has no pod %d of job %d", what, a.node, id.Pod, id.Job)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if !c.May(spec.Spec.UID) {
		return apierror.New(apierror.Forbidden, "%s: job %d belongs to another user", what, id.Job)
	}
	return nil
}

// specOf returns what a pod on this node was started with, also
// while it is being brought up: its ranks may run before its start is done.
//
// Expected errors: fs.ErrNotExist when there is none.
func (m *pods) specOf(id job.PodID) (podapi.PodSpec, error) {
	if p, ok := m.get(id); ok && idOf(p.spec) == id {
		return p.spec, nil
	}
	return readSpec(m.podDir(id))
}
