package node

import (
	"context"
	"net/http"
	"net/http/httputil"
	"path/filepath"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Routes registers what other nodes ask for.
func (n *Node) Routes(mux *http.ServeMux) {
	nodeapi.Handle(mux, "POST /v1/node/start", n.Start)
	nodeapi.Handle(mux, "POST /v1/node/kill", n.Kill)
	nodeapi.Answer(mux, "POST /v1/node/standby", n.Standby)
	nodeapi.Answer(mux, "POST /v1/node/cpu", n.CPUTime)
	mux.HandleFunc("POST /v1/node/pages/{pod}", n.servePages)
	mux.HandleFunc("/v1/pods/{pod}/", n.proxyPod)
}

// Start builds a pod here. A program that cannot be started is a refusal with
// the exit code that the job should end with.
func (n *Node) Start(ctx context.Context, spec podapi.PodSpec) error {
	if spec.Boot != 0 && spec.Boot != n.cfg.Boot {
		return tooLate("this is boot %d of %s: a pod placed on boot %d is not started", n.cfg.Boot, n.cfg.Node, spec.Boot)
	}
	if err := n.pods.admit(spec); err != nil {
		return err
	}
	id := idOf(spec)
	if p, ok := n.pods.get(id); ok && p.spec.Incarnation == spec.Incarnation {
		return nil // repeated; its output may be kept already, as it is being ended
	}
	if err := n.archive.forget(id); err != nil {
		return err
	}
	return n.pods.start(ctx, n.complete(spec))
}

// complete adds to a specification what this node decides.
func (n *Node) complete(spec podapi.PodSpec) podapi.PodSpec {
	spec.Node = n.cfg.Node
	spec.ImageDir = n.cfg.Images(spec.Job)
	spec.TmpDir = filepath.Join(n.cfg.Tmp, idOf(spec).String())
	spec.Polled, spec.DaemonPort = n.cfg.Polled, n.cfg.Port
	spec.LeaseMS, spec.OrphanMS = nodeapi.LeaseTTL.Milliseconds(), n.cfg.Orphan.Milliseconds()
	return spec
}

// Kill ends a pod and answers when nothing of it is left. With Drain its output
// is kept for readers that come later.
//
// Expected errors: apierror.NotNow while the pod removes journals; it lives until it has.
func (n *Node) Kill(ctx context.Context, r nodeapi.KillRequest) error {
	id := job.PodID{Job: r.Job, Pod: r.Pod}
	named := func(p *localPod) bool { return p.spec.Incarnation <= r.UpTo }
	if p, ok := n.pods.get(id); ok && named(p) && r.Drain {
		save, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeapi.KillMax) // the output is kept even if the leader ends now
		err := n.archive.save(save, p)
		cancel()
		if err != nil {
			n.log.Warn().Err(err).Uint64("job", uint64(r.Job)).Msg("output of an ended pod is lost for late readers")
		}
	}
	if p, ok := n.pods.get(id); ok && named(p) && r.Final && p.spec.Spec.Undoes() {
		err := n.finish(ctx, p)
		if apierror.CodeOf(err) == apierror.NotNow {
			return err
		}
		if err != nil {
			n.log.Warn().Err(err).Uint64("job", uint64(r.Job)).Msg("journals of an ended job stay beside its files")
		}
	}
	n.pods.endUpTo(id, r.UpTo)
	return n.pods.kill(context.WithoutCancel(ctx), id, named)
}

// finish has a pod remove the journals of its job's files.
func (n *Node) finish(ctx context.Context, p *localPod) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeapi.PodGoneMax/2)
	defer cancel()
	return p.call(ctx, http.MethodPost, podapi.PathFinal, nil, nil)
}

// proxyPod passes a request to the supervisor of a pod on this node.
func (n *Node) proxyPod(w http.ResponseWriter, r *http.Request) {
	id, err := job.ParsePodID(r.PathValue("pod"))
	if err != nil {
		apierror.Write(w, apierror.New(apierror.Malformed, "%w", err))
		return
	}
	p, ok := n.pods.get(id)
	prefix := nodeapi.PodPath(id, "")
	output := r.URL.Path == prefix+podapi.PathOutput
	if !ok && output && n.archive.serve(w, r, id) {
		return
	}
	if !ok {
		apierror.Write(w, apierror.New(apierror.NoSuch, "node %s has no pod %v", n.cfg.Node, id))
		return
	}
	rp := &httputil.ReverseProxy{
		FlushInterval: -1,
		Transport:     p.client.Transport,
		Rewrite: func(pr *httputil.ProxyRequest) {
			pr.Out.URL.Scheme, pr.Out.URL.Host = "http", "pod"
			pr.Out.URL.Path = strings.TrimPrefix(pr.In.URL.Path, prefix)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			// A pod that is being ended was archived before.
			if output && supervisorGone(err) && n.archive.serve(w, r, id) {
				return
			}
			apierror.Write(w, podDown(id, err))
		},
	}
	rp.ServeHTTP(w, r)
}

// podDown classifies a failed call to a supervisor: if its socket refuses connections, it
// is gone for good, as if it had never been here. (410 is a supervisor's answer for a stdin
// that is no longer read.)
func podDown(id job.PodID, err error) error {
	if supervisorGone(err) {
		return apierror.New(apierror.NoSuch, "supervisor of pod %v is gone", id).WithExit(job.ExitNoNodes)
	}
	return apierror.New(apierror.Unavailable, "supervisor of pod %v: %v", id, err)
}

// Barriers asks a pod on this node for every PMI barrier at which it arrived.
func (n *Node) Barriers(ctx context.Context, id job.PodID) ([]podapi.Barrier, error) {
	p, ok := n.pods.get(id)
	if !ok {
		return nil, apierror.New(apierror.NoSuch, "no pod %v", id)
	}
	var out []podapi.Barrier
	if err := p.call(ctx, http.MethodGet, podapi.PathBarriers, nil, &out); err != nil {
		return nil, podDown(id, err)
	}
	return out, nil
}

// Phase does an op at the supervisor of a pod on this node.
func (n *Node) Phase(ctx context.Context, id job.PodID, in podapi.PhaseRequest) (*podapi.PhaseReply, error) {
	p, ok := n.pods.get(id)
	if !ok {
		return nil, apierror.New(apierror.NoSuch, "no pod %v", id)
	}
	reply, err := nodeapi.PostPhase(ctx, p.client, "http://pod"+podapi.PathPhase, in)
	if err != nil && apierror.CodeOf(err) == "" {
		err = podDown(id, err)
	}
	return reply, err
}
