package api

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// declareLost takes the word of a batch job that a node will not answer again.
func (a *API) declareLost(r *http.Request) (any, error) {
	if c, ok := control.CallerOf(r.Context()); !ok || !c.May(uint32(os.Getuid())) { //nolint:gosec // a uid
		return nil, apierror.New(apierror.Forbidden, "only the user who runs the daemons may declare a node lost")
	}
	n, ok := a.cfg.State().Nodes[job.NodeID(r.PathValue("node"))]
	if !ok {
		return nil, apierror.New(apierror.NoSuch, "there is no node %q: `lam nodes` lists them", r.PathValue("node"))
	}
	a.cfg.Lead.Event(conduct.Evidence{Node: scheduler.NodeRef{Node: n.ID, Boot: n.Boot}, Source: "batch job", Final: true})
	return struct{}{}, nil
}

// drain keeps nodes free of ranks, and answers once every rank that can leave them has
// left. It may be repeated.
func (a *API) drain(w http.ResponseWriter, r *http.Request) {
	c, ok := control.CallerOf(r.Context())
	if !ok || !c.May(uint32(os.Getuid())) {
		apierror.Write(w, apierror.New(apierror.Forbidden, "only the user who runs the daemons may drain nodes"))
		return
	}
	var order control.Drain
	err := nodeapi.ReadJSON(r, &order)
	cmd := scheduler.Drain{Nodes: order.Nodes, Off: order.Off}
	if a.later(order) {
		cmd.By = order.By.UnixMilli()
	}
	if err == nil {
		err = a.applyRepeatable(r.Context(), scheduler.Command{Drain: &cmd})
	}
	if err != nil {
		apierror.Write(w, err)
		return
	}
	out := control.Drained{Jobs: []control.Leave{}}
	if cmd.By != 0 {
		out = a.promise(order)
	}
	if order.Off || cmd.By != 0 {
		nodeapi.WriteJSON(w, out)
		return
	}
	done := make(chan struct{})
	go func() { // ends with the request
		out.Jobs, err = a.empty(r.Context(), order.Nodes)
		close(done)
	}()
	w.Header().Set("Content-Type", "application/json")
	p := newPulse(w)
	defer p.stop()
	p.until(context.WithoutCancel(r.Context()), done)
	if err != nil {
		panic(http.ErrAbortHandler) // the client asks the next leader
	}
	nodeapi.WriteJSON(w, out)
}

// later reports whether ranks can stay for now and still be gone by the order's deadline.
func (a *API) later(order control.Drain) bool {
	if order.Off || order.By.IsZero() {
		return false
	}
	st, now := a.cfg.State(), time.Now()
	return !slices.ContainsFunc(order.Nodes, func(n job.NodeID) bool { return !now.Before(st.DepartBy(n, order.By)) })
}

// promise reports which jobs will leave the nodes in time, and which currently cannot.
func (a *API) promise(order control.Drain) control.Drained {
	st, out := a.cfg.State(), control.Drained{By: order.By, Jobs: []control.Leave{}}
	for _, d := range st.Departures(order.Nodes) {
		j := st.Jobs[d.Job]
		out.Jobs = append(out.Jobs, control.Leave{Job: d.Job, Name: j.Spec.Name, From: d.From, Stays: d.Stays, Untried: j.Newest() == nil})
	}
	return out
}

// empty moves the ranks off the nodes, and reports the outcome for each job.
//
// Expected errors: nodeapi.ErrNotLeading; the context's.
func (a *API) empty(ctx context.Context, nodes []job.NodeID) ([]control.Leave, error) {
	st := a.cfg.State()
	out := []control.Leave{}
	for _, id := range st.JobIDs() {
		if j := st.Jobs[id]; len(podsOn(j, nodes)) > 0 {
			out = append(out, control.Leave{Job: id, Name: j.Spec.Name})
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	for i := range out {
		g.Go(func() error { return a.leave(ctx, &out[i], nodes) })
	}
	return out, g.Wait()
}

// podsOn lists the pods of a job that are on the given nodes, or were there and are being
// rebuilt elsewhere.
func podsOn(j *scheduler.Job, nodes []job.NodeID) (pods []job.PodIndex) {
	if j == nil || j.State.Final() {
		return nil
	}
	for _, p := range j.Pods {
		if slices.Contains(nodes, p.Node) || slices.Contains(nodes, leftNode(j, p.Index)) {
			pods = append(pods, p.Index)
		}
	}
	return pods
}

// leftNode returns the node that a pod is moving away from, "" if it is not moving.
func leftNode(j *scheduler.Job, pod job.PodIndex) job.NodeID {
	if j.Recovery != nil {
		for _, l := range j.Recovery.Lost {
			if l.Pod == pod {
				return l.From
			}
		}
	}
	return ""
}

// leave moves the ranks of one job off the nodes, and waits until the job runs again.
func (a *API) leave(ctx context.Context, l *control.Leave, nodes []job.NodeID) error {
	st := a.cfg.State()
	first, asked := podsOn(st.Jobs[l.Job], nodes), false
	for _, p := range first {
		j := st.Jobs[l.Job]
		l.From = append(l.From, cmp.Or(leftNode(j, p), j.Pods[p].Node))
	}
	var refusal error
	for ; ; st = a.cfg.State() {
		j := st.Jobs[l.Job]
		left := podsOn(j, nodes)
		switch {
		case j == nil || j.State.Final():
			l.Ended = true
			return nil
		case refusal != nil:
			l.Stays = scheduler.Plain(refusal.Error())
			return nil
		case j.Recovery != nil && j.Recovery.Waiting:
			l.Stays = "it waits for a spare"
			return nil
		case j.State == job.Running && len(left) == 0:
			for _, p := range first {
				l.To = append(l.To, j.Pods[p].Node)
			}
			return nil
		case j.State == job.Running && asked:
			l.Stays = "its ranks could not be rebuilt elsewhere"
			if _, stay := st.Leaving(j); stay != nil {
				l.Stays = stay.Text
			}
			return nil
		case j.State == job.Running:
			asked = true
			_, refusal = a.cfg.Lead.Verb(ctx, conduct.Verb{Job: l.Job, Kind: conduct.VerbDrain})
			if apierror.CodeOf(refusal) == apierror.Unavailable || ctx.Err() != nil {
				return refusal
			}
			continue
		}
		if !wait.For(ctx, a.cfg.Changed(st.Index)) {
			return ctx.Err()
		}
	}
}
