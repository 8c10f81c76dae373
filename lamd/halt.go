package lamd

import (
	"context"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// haltMax bounds how long other nodes may take to end their pods.
const haltMax = nodeapi.DialTimeout + nodeapi.PodGoneMax

// halted ends a daemon whose whole node is to end.
type halted struct{ control.Halt }

func (halted) Error() string { return "the cluster was halted" }

// halt ends the cluster: each daemon that gets the order exits, with a status that tells
// the process that keeps it running that the node is finished, pods included. It needs only
// the daemons, and no leader: the process that booted the cluster may be gone.
type halt struct {
	self  job.NodeID
	peers *nodeapi.Peers
	pods  interface{ End() error } // of this node

	log  zerolog.Logger
	told chan control.Halt // for Run; the first order counts
}

func newHalt(self job.NodeID, peers *nodeapi.Peers, pods interface{ End() error }, log zerolog.Logger) *halt {
	return &halt{self: self, peers: peers, pods: pods, log: log, told: make(chan control.Halt, 1)}
}

// Run returns halted once this node is to end.
func (h *halt) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case order := <-h.told:
		return halted{order}
	}
}

// mayEnd reports whether the caller on the unix socket may end daemons.
func mayEnd(r *http.Request) bool {
	c, ok := control.CallerOf(r.Context())
	return ok && (c.UID == 0 || int(c.UID) == os.Getuid())
}

// serveLeave serves POST /v1/nodes/NODE/leave on the unix socket: another node leaves the cluster
// and ends. The request bypasses the leader, because the leader may be the node that leaves.
func (h *halt) serveLeave(w http.ResponseWriter, r *http.Request) {
	node := job.NodeID(r.PathValue("node"))
	var err error
	switch {
	case !mayEnd(r):
		err = apierror.New(apierror.Forbidden, "only the user who runs the daemons may make a node leave")
	case node == h.self:
		err = apierror.New(apierror.Refused, "%s cannot take itself out: ask on another host of the cluster", node).WithExit(job.ExitUsage)
	default:
		err = h.peers.Call(r.Context(), node, http.MethodPost, "/v1/node/leave", struct{}{}, nil)
	}
	if err != nil {
		apierror.Write(w, err)
		return
	}
	nodeapi.WriteJSON(w, struct{}{})
}

// serveAll serves POST /v1/halt on the unix socket: all nodes end, this one last. The
// answer names those that could not be told.
func (h *halt) serveAll(w http.ResponseWriter, r *http.Request) {
	if !mayEnd(r) {
		apierror.Write(w, apierror.New(apierror.Forbidden, "only the user who runs the daemons may halt them"))
		return
	}
	var order control.Halt
	if err := nodeapi.ReadJSON(r, &order); err != nil {
		apierror.Write(w, err)
		return
	}
	others := slices.DeleteFunc(h.peers.Known(), func(n job.NodeID) bool { return n == h.self })
	// Each node must learn whether all nodes are reached: one of them may be able to admit hosts.
	_, silent := h.each(r.Context(), nodeapi.ShortMax, others, http.MethodGet, nil)
	order.Partly = len(silent) > 0
	told, missed := h.each(r.Context(), haltMax, others, http.MethodPost, order) // a silent node may only be slow
	order.Partly = len(missed) > 0
	nodeapi.WriteLast(w, control.Halted{Nodes: 1 + len(told), Missed: missed})
	h.end(order)
}

// each calls nodes about the halt, and returns those that answered and those that did not.
func (h *halt) each(ctx context.Context, limit time.Duration, nodes []job.NodeID, method string, in any) (well, not []job.NodeID) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	errs := make([]error, len(nodes))
	nodeapi.AtMost(-1, len(nodes), func(i int) {
		errs[i] = h.peers.Call(ctx, nodes[i], method, "/v1/node/halt", in, nil)
	})
	for i, err := range errs {
		if err == nil {
			well = append(well, nodes[i])
		} else {
			not = append(not, nodes[i])
		}
	}
	return well, not
}

// serveReach serves GET /v1/node/halt: an answer shows that the node is reachable.
func (h *halt) serveReach(w http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(w, struct{}{}) }

// serveOne serves POST /v1/node/halt: this node ends. When it answers, its ranks have
// ended; the process that keeps the daemon running ends what is left.
func (h *halt) serveOne(w http.ResponseWriter, r *http.Request) {
	var order control.Halt
	if err := nodeapi.ReadJSON(r, &order); err != nil {
		apierror.Write(w, err)
		return
	}
	if err := h.pods.End(); err != nil {
		h.log.Warn().Err(err).Msg("pods may be left for the end of the node")
	}
	nodeapi.WriteLast(w, struct{}{})
	h.end(order)
}

func (h *halt) end(order control.Halt) {
	select {
	case h.told <- order:
	default: // it has been told already
	}
}
