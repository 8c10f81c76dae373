package lead

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler/conduct"
)

func TestFailure(t *testing.T) {
	if f := failure(nil); f != nil {
		t.Errorf("%+v", f)
	}
	answered := func(status, exit int) error {
		return fmt.Errorf("n1: %w", &apierror.Error{Code: apierror.FromStatus(status), Text: "no", Exit: exit})
	}
	for _, c := range []struct {
		err  error
		kind apierror.Code
		exit int
	}{
		{nodeapi.ErrUnknownNode, apierror.Unavailable, 0},
		{context.DeadlineExceeded, apierror.Unavailable, 0},
		{errors.New("connection reset by peer"), apierror.Unavailable, 0},
		{&apierror.Error{Code: apierror.NoRoom, Exit: job.ExitNoNodes, Text: "no slots"}, apierror.NoRoom, job.ExitNoNodes},
		{answered(http.StatusBadRequest, job.ExitUsage), apierror.Malformed, job.ExitUsage},
		{answered(http.StatusForbidden, job.ExitPermission), apierror.Forbidden, job.ExitPermission},
		{answered(http.StatusConflict, job.ExitInternal), apierror.Stale, 0},
		{answered(http.StatusUnprocessableEntity, 0), apierror.Impossible, 0},
		{answered(http.StatusBadGateway, job.ExitInternal), apierror.Unavailable, 0},
		{answered(http.StatusServiceUnavailable, job.ExitNoNodes), apierror.Unavailable, job.ExitNoNodes},
		{answered(http.StatusNotFound, job.ExitUsage), apierror.NoSuch, job.ExitUsage},
		{answered(http.StatusGone, job.ExitNoNodes), apierror.Ended, job.ExitNoNodes},
		{answered(http.StatusInternalServerError, job.ExitInternal), apierror.Internal, 0},
		{nodeapi.ErrNotLeading, apierror.Unavailable, job.ExitNoNodes},
	} {
		if f := failure(c.err); f.Code != c.kind || f.Exit != c.exit || f.Text != c.err.Error() {
			t.Errorf("%v: %+v", c.err, f)
		}
	}
}

func TestPhaseReplies(t *testing.T) {
	for name, c := range map[string]struct {
		h    http.HandlerFunc
		kind apierror.Code
	}{
		"done": {func(w http.ResponseWriter, _ *http.Request) { nodeapi.WriteJSON(w, podapi.PhaseReply{Bytes: 5}) }, ""},
		"refused": {func(w http.ResponseWriter, _ *http.Request) {
			apierror.Write(w, apierror.New(apierror.Stale, "stale"))
		}, apierror.Stale},
		"refused now": {func(w http.ResponseWriter, _ *http.Request) {
			apierror.Write(w, apierror.New(apierror.NotNow, "connecting"))
		}, apierror.NotNow},
		"no pod": {func(w http.ResponseWriter, _ *http.Request) {
			apierror.Write(w, apierror.New(apierror.NoSuch, "no pod"))
		}, apierror.NoSuch},
		"busy": {func(w http.ResponseWriter, _ *http.Request) {
			apierror.Write(w, apierror.New(apierror.Unavailable, "busy"))
		}, apierror.Unavailable},
		"cut":      {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"bytes":`)) }, apierror.Unavailable},
		"not JSON": {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("hello")) }, apierror.Unavailable},
		"hangs":    {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, apierror.Unavailable},
	} {
		t.Run(name, func(t *testing.T) {
			timeout := lamdtest.Patience
			if name == "hangs" {
				timeout = time.Millisecond
			}
			mux := http.NewServeMux()
			mux.HandleFunc("POST /v1/pods/7.0/v1/phase", func(w http.ResponseWriter, r *http.Request) {
				var in podapi.PhaseRequest
				if err := nodeapi.ReadJSON(r, &in); err != nil || in.Op != podapi.OpFreeze {
					t.Errorf("%+v, %v", in, err)
				}
				c.h(w, r)
			})
			a := &actor{peers: lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})}
			d := a.do(lamdtest.Context(t), conduct.Call{Ref: 3, Job: 7, Node: "n1", Request: podapi.PhaseRequest{Op: podapi.OpFreeze}, Timeout: timeout})
			switch {
			case d.Ref != 3:
				t.Errorf("ref %d", d.Ref)
			case c.kind == "" && (d.Failure != nil || d.Reply == nil || d.Reply.Bytes != 5):
				t.Errorf("%+v", d)
			case c.kind != "" && (d.Failure == nil || d.Failure.Code != c.kind):
				t.Errorf("%+v", d.Failure)
			}
		})
	}
}

func TestActionNobodyKnows(t *testing.T) {
	d := (&actor{}).do(lamdtest.Context(t), conduct.Answer{})
	if d.Failure == nil || d.Failure.Code != apierror.Internal {
		t.Errorf("%+v", d)
	}
}
