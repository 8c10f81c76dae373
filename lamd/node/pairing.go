package node

import (
	"io"
	"net/http"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// RelayPairing passes the podapi.PairRequest of a pod on this node to another pod of its job. The answer grows with
// their connections, so it is passed back unread.
func (n *Node) RelayPairing(w http.ResponseWriter, r *http.Request) {
	var q podapi.PairRequest
	err := nodeapi.ReadJSON(r, &q)
	if err == nil {
		err = n.agent.checkCaller(r, "pairing", job.PodID{Job: q.Job, Pod: q.From})
	}
	var answer io.ReadCloser
	if err == nil {
		answer, err = n.cfg.Leader.Peers.PostPair(r.Context(), q)
	}
	passAnswer(w, answer, err)
}

// RelayFabric does the same for a podapi.FabricRequest.
func (n *Node) RelayFabric(w http.ResponseWriter, r *http.Request) {
	var q podapi.FabricRequest
	err := nodeapi.ReadJSON(r, &q)
	if err == nil {
		err = n.agent.checkCaller(r, "fabric", job.PodID{Job: q.Job, Pod: q.From})
	}
	var answer io.ReadCloser
	if err == nil {
		answer, err = n.cfg.Leader.Peers.PostFabric(r.Context(), q)
	}
	passAnswer(w, answer, err)
}

func passAnswer(w http.ResponseWriter, answer io.ReadCloser, err error) {
	if err != nil {
		apierror.Write(w, err)
		return
	}
	defer answer.Close()
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.Copy(w, answer) // the supervisor cannot decode an answer that is cut short
}
