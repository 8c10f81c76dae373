package node

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Only the supervisor of a pod of this node may say that the pod arrived.
func TestWhoMayPostABarrier(t *testing.T) {
	me := uint32(os.Getuid())
	owner, other := me+1, me+2
	var passed int
	mux := http.NewServeMux()
	nodeapi.Answer(mux, "POST /v1/fence", func(_ context.Context, f podapi.Barrier) (podapi.BarrierReply, error) {
		passed++
		return podapi.BarrierReply{Seq: f.Seq}, nil
	})
	m := newPods(t.TempDir(), nil, zerolog.Nop())
	spec := podapi.PodSpec{Header: podapi.Header{Job: 7}, Spec: job.Spec{UID: owner}, Placement: job.PodPlacement{Pod: 2}}
	if err := writePodDir(m.podDir(job.PodID{Job: 7, Pod: 2}), spec); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(m.podDir(job.PodID{Job: 9, Pod: 2}), 0o700); err != nil {
		t.Fatal(err)
	}
	lead := &nodeapi.Leader{Who: lamdtest.Leading("n1").Who, Peers: lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})}
	n := &Node{cfg: Config{Leader: lead}, agent: &agent{node: "n1", pods: m, log: zerolog.Nop()}}
	barrier := podapi.Barrier{Header: podapi.Header{Job: 7}, Pod: 2, Seq: 3}
	for name, c := range map[string]struct {
		uid  uint32
		anon bool
		body []byte
		edit func(*podapi.Barrier)
		want int
	}{
		"owner":                {uid: owner, want: http.StatusOK},
		"daemon's own user":    {uid: me, want: http.StatusOK},
		"another user":         {uid: other, want: http.StatusForbidden},
		"nobody known":         {anon: true, want: http.StatusForbidden},
		"another pod":          {uid: owner, edit: func(f *podapi.Barrier) { f.Pod = 1 }, want: http.StatusNotFound},
		"job without pod here": {uid: owner, edit: func(f *podapi.Barrier) { f.Job = 8 }, want: http.StatusNotFound},
		"pod without spec":     {uid: owner, edit: func(f *podapi.Barrier) { f.Job = 9 }, want: http.StatusNotFound},
		"no barrier":           {uid: owner, body: []byte("{"), want: http.StatusBadRequest},
	} {
		t.Run(name, func(t *testing.T) {
			f := barrier
			if c.edit != nil {
				c.edit(&f)
			}
			body := c.body
			if body == nil {
				body = lamdtest.JSON(t, f)
			}
			r := httptest.NewRequest(http.MethodPost, podapi.PathBarrier, bytes.NewReader(body))
			if !c.anon {
				r = r.WithContext(control.WithCaller(r.Context(), control.Caller{UID: c.uid}))
			}
			before := passed
			w := httptest.NewRecorder()
			n.RelayBarrier(w, r)
			if w.Code != c.want || (passed > before) != (c.want == http.StatusOK) {
				t.Errorf("status %d, want %d; %d barriers passed on: %s", w.Code, c.want, passed-before, w.Body)
			}
		})
	}
}

// A supervisor gets the data that came through the tree with the leader's answer. Without them it must ask again.
func TestBarrierWithDataSentBefore(t *testing.T) {
	mux := http.NewServeMux()
	nodeapi.Answer(mux, "POST /v1/fence", func(_ context.Context, f podapi.Barrier) (nodeapi.BarrierAnswer, error) {
		return nodeapi.BarrierAnswer{BarrierReply: podapi.BarrierReply{Seq: f.Seq}, Sent: "2.1"}, nil
	})
	id, m := job.PodID{Job: 7}, newPods(t.TempDir(), nil, zerolog.Nop())
	m.all[id] = &localPod{id: id, spec: podapi.PodSpec{Header: podapi.Header{Job: 7}}}
	lead := &nodeapi.Leader{Who: lamdtest.Leading("n1").Who, Peers: lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})}
	n := &Node{cfg: Config{Leader: lead}, pods: m, agent: &agent{node: "n1", pods: m, log: zerolog.Nop()}}
	for name, want := range map[string]int{"1.1": http.StatusServiceUnavailable, "2.1": http.StatusOK} {
		x, err := nodeapi.NewExchange(name, podapi.BarrierReply{Seq: 3, Puts: map[string]string{"k": "v"}})
		if err == nil {
			err = n.Met(id, x)
		}
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest(http.MethodPost, podapi.PathBarrier, bytes.NewReader(lamdtest.JSON(t, podapi.Barrier{Header: podapi.Header{Job: 7}, Seq: 3})))
		w := httptest.NewRecorder()
		n.RelayBarrier(w, r.WithContext(control.WithCaller(r.Context(), control.Caller{UID: uint32(os.Getuid())})))
		var got podapi.BarrierReply
		if lamdtest.Parse(t, w.Body.Bytes(), &got); w.Code != want || want == http.StatusOK && (got.Seq != 3 || got.Puts["k"] != "v") {
			t.Errorf("with the data of %s: status %d, %s", name, w.Code, w.Body)
		}
	}
}
