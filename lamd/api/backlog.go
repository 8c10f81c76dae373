package api

import (
	"context"
	"errors"
	"net/http"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// acknowledge passes a reader's acknowledgements on to the pods that they concern.
func (a *API) acknowledge(r *http.Request) (any, error) {
	_, j, err := a.find(r)
	if err != nil {
		return nil, err
	}
	var acks []control.OutputAck
	if err := nodeapi.ReadJSON(r, &acks); err != nil || j.State.Final() {
		return struct{}{}, err
	}
	byRank := map[job.Rank][]control.OutputAck{}
	for _, ack := range acks {
		byRank[ack.Rank] = append(byRank[ack.Rank], ack)
	}
	ctx, cancel := context.WithTimeout(r.Context(), nodeapi.ShortMax)
	defer cancel()
	errs := make([]error, len(j.Pods))
	nodeapi.AtMost(askAtOnce, len(j.Pods), func(i int) {
		p := j.Pods[i]
		var own []control.OutputAck
		for _, rank := range p.Ranks {
			own = append(own, byRank[rank]...)
		}
		if len(own) > 0 && p.Node != "" { // a rebuilt pod asks again
			errs[i] = a.cfg.Peers.Call(ctx, p.Node, http.MethodPost, nodeapi.PodPath(job.PodID{Job: j.ID, Pod: p.Index}, podapi.PathOutputAck), own, nil)
		}
	})
	return struct{}{}, errors.Join(errs...)
}
