package local

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// The holder's control protocol, HTTP/1.1 with JSON over cluster.sock:
//
//	GET  /v1/cluster            Cluster
//	POST /v1/nodes/NODE/fail    Cluster, when every process of the node is dead
//	POST /v1/nodes/NODE/revive  Cluster, when the node's daemon is starting
//	POST /v1/halt               no body; the holder ends after its answer
//
// Only the owner of the cluster may ask. Errors are those of package apierror.
func (h *holder) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/cluster", func(w http.ResponseWriter, _ *http.Request) { h.answer(w, nil) })
	mux.HandleFunc("POST /v1/nodes/{node}/fail", func(w http.ResponseWriter, r *http.Request) {
		h.answer(w, h.fail(job.NodeID(r.PathValue("node"))))
	})
	mux.HandleFunc("POST /v1/nodes/{node}/revive", func(w http.ResponseWriter, r *http.Request) {
		h.answer(w, h.revive(context.WithoutCancel(r.Context()), job.NodeID(r.PathValue("node"))))
	})
	mux.HandleFunc("POST /v1/halt", func(w http.ResponseWriter, _ *http.Request) {
		h.halting.Do(func() { close(h.halt) })
		w.WriteHeader(http.StatusAccepted)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := authorised(r.Context()); err != nil {
			apierror.Write(w, err)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (h *holder) answer(w http.ResponseWriter, err error) {
	if err != nil {
		if apierror.CodeOf(err) == "" {
			h.log.Error().Err(err).Msg("control request failed")
		}
		apierror.Write(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(h.snapshot())
}

// machineOf finds a node by name.
func (h *holder) machineOf(id job.NodeID) (*machine, error) {
	for _, m := range h.machines {
		if m.id == id {
			return m, nil
		}
	}
	return nil, refuse(job.ExitUsage, "no node %q; the nodes are %s to %s", id, h.machines[0].id, h.machines[len(h.machines)-1].id)
}

// fail powers a node off.
func (h *holder) fail(id job.NodeID) error {
	m, err := h.machineOf(id)
	if err != nil {
		return err
	}
	h.op.Lock()
	defer h.op.Unlock()
	if !m.alive() {
		return refuse(job.ExitUsage, "node %s is down already; `lam revive %s` boots it", id, id)
	}
	h.log.Info().Str("node", string(id)).Msg("power off")
	if err := m.powerOff(); err != nil {
		return fmt.Errorf("node %s: %w", id, err)
	}
	return h.saveCluster()
}

// revive boots a node that is down.
func (h *holder) revive(ctx context.Context, id job.NodeID) error {
	m, err := h.machineOf(id)
	if err != nil {
		return err
	}
	h.op.Lock()
	defer h.op.Unlock()
	if m.alive() {
		return refuse(job.ExitUsage, "node %s is up; `lam fail %s` takes its power away", id, id)
	}
	h.log.Info().Str("node", string(id)).Msg("power on")
	if err := m.powerOn(ctx); err != nil {
		return err
	}
	return h.saveCluster()
}

// authorised lets only the owner in, whose uid is the holder's own in its user namespace.
// All other users have a different uid there (user_namespaces(7)).
func authorised(ctx context.Context) error {
	if c, ok := control.CallerOf(ctx); !ok || !c.RunsDaemons() {
		return apierror.New(apierror.Forbidden, "only the user who booted this local cluster may command it")
	}
	return nil
}
