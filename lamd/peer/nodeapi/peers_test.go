package nodeapi_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// TestPhase: the code of a supervisor's answer to an op arrives as it was sent, whatever the
// HTTP status says.
func TestPhase(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		body   string
		reply  podapi.PhaseReply
		want   apierror.Code
	}{
		"done":           {200, `{"bytes":5}`, podapi.PhaseReply{Bytes: 5}, ""},
		"not now":        {409, `{"code":"not-now","error":"no"}`, podapi.PhaseReply{}, apierror.NotNow},
		"out of order":   {409, `{"code":"refused","error":"no"}`, podapi.PhaseReply{}, apierror.Refused},
		"ranks are lost": {422, `{"code":"impossible","error":"no","lost_ranks":[1]}`, podapi.PhaseReply{LostRanks: []job.Rank{1}}, apierror.Impossible},
	} {
		mux := http.NewServeMux()
		mux.HandleFunc("POST /v1/pods/7.3/v1/phase", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			_, _ = w.Write([]byte(c.body))
		})
		got, err := lamdtest.Peers(t, lamdtest.Nodes{"n1": mux}).PostPhase(lamdtest.Context(t), "n1", job.PodID{Job: 7, Pod: 3}, podapi.PhaseRequest{Op: podapi.OpFreeze})
		if got == nil || !reflect.DeepEqual(*got, c.reply) || apierror.CodeOf(err) != c.want || (err == nil) != (c.want == "") || err != nil && err.Error() != "no" {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}

// TestServed: what Answer and Handle register is what Call asks for.
func TestServed(t *testing.T) {
	mux := http.NewServeMux()
	nodeapi.Answer(mux, "POST /double", func(_ context.Context, n int) (int, error) { return 2 * n, nil })
	nodeapi.Handle(mux, "POST /odd", func(_ context.Context, n int) error {
		if n%2 == 0 {
			return apierror.New(apierror.Refused, "%d is even", n)
		}
		return nil
	})
	p := lamdtest.Peers(t, lamdtest.Nodes{"n1": mux, "n2": nil})
	var failed []job.NodeID
	p.OnFailure = func(n job.NodeID, _ error) { failed = append(failed, n) }
	ctx := lamdtest.Context(t)
	var four int
	if err := p.Call(ctx, "n1", http.MethodPost, "/double", 2, &four); err != nil || four != 4 {
		t.Errorf("%d, %v", four, err)
	}
	if err := p.Call(ctx, "n1", http.MethodPost, "/odd", 3, nil); err != nil {
		t.Error(err)
	}
	for _, c := range []struct {
		node job.NodeID
		in   any
		want apierror.Code
	}{{"n1", 2, apierror.Refused}, {"n1", "two", apierror.Malformed}, {"n2", 3, ""}, {"n9", 3, ""}} {
		if err := p.Call(ctx, c.node, http.MethodPost, "/odd", c.in, nil); err == nil || apierror.CodeOf(err) != c.want {
			t.Errorf("%s, %v: %v", c.node, c.in, err)
		}
	}
	if !slices.Equal(failed, []job.NodeID{"n1", "n1", "n2"}) {
		t.Errorf("told of failures at %v", failed)
	}
}

func TestErrorsOfOthers(t *testing.T) {
	for name, c := range map[string]struct {
		h    http.HandlerFunc
		want apierror.Error
	}{
		"ours": {func(w http.ResponseWriter, _ *http.Request) {
			apierror.Write(w, apierror.New(apierror.NoSuch, "no job 7"))
		}, apierror.Error{Text: "no job 7", Exit: job.ExitUsage, Code: apierror.NoSuch}},
		"any":     {func(w http.ResponseWriter, _ *http.Request) { apierror.Write(w, fmt.Errorf("disk full")) }, apierror.Error{Text: "disk full", Exit: job.ExitInternal, Code: apierror.Internal}},
		"foreign": {func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "what?", http.StatusTeapot) }, apierror.Error{Text: "418 I'm a teapot: what?", Exit: job.ExitInternal, Code: apierror.Internal}},
	} {
		err := lamdtest.Peers(t, lamdtest.Nodes{"n1": c.h}).Call(lamdtest.Context(t), "n1", http.MethodGet, "/x", nil, nil)
		var e *apierror.Error
		if !errors.As(err, &e) || *e != c.want {
			t.Errorf("%s: %+v", name, err)
		}
	}
}
