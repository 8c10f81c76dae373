package lamd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Who may make which node leave.
func TestServeLeave(t *testing.T) {
	left := 0
	n2 := http.NewServeMux()
	n2.HandleFunc("POST /v1/node/leave", func(w http.ResponseWriter, _ *http.Request) {
		left++
		nodeapi.WriteJSON(w, struct{}{})
	})
	h := newHalt("n1", lamdtest.Peers(t, lamdtest.Nodes{"n2": n2}), nil, lamdtest.Log(t))
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/nodes/{node}/leave", h.serveLeave)
	me := uint32(os.Getuid())
	for _, c := range []struct {
		node   string
		uid    uint32
		status int
		left   int
	}{
		{"n2", me + 1, http.StatusForbidden, 0},
		{"n1", me, http.StatusConflict, 0},
		{"n2", me, http.StatusOK, 1},
		{"n2", 0, http.StatusOK, 2},
	} {
		r := httptest.NewRequest(http.MethodPost, "/v1/nodes/"+c.node+"/leave", nil)
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r.WithContext(control.WithCaller(r.Context(), control.Caller{UID: c.uid})))
		if w.Code != c.status || left != c.left {
			t.Errorf("uid %d, %s: %d %s, %d left", c.uid, c.node, w.Code, w.Body, left)
		}
	}
}

// Who is told to end hears when another node cannot be told: what admits hosts to the cluster
// has to stay then.
func TestServeAll(t *testing.T) {
	slow := http.NewServeMux() // answers only the second question in time
	slow.HandleFunc("POST /v1/node/halt", new(halt).serveReach)
	for name, c := range map[string]struct {
		n3   http.Handler
		want control.Halted
	}{
		"all are told":          {nil, control.Halted{Nodes: 2}},
		"one cannot be reached": {http.NotFoundHandler(), control.Halted{Nodes: 2, Missed: []job.NodeID{"n3"}}},
		"one is slow":           {slow, control.Halted{Nodes: 3}},
	} {
		told := make(chan control.Halt, 1)
		n2 := http.NewServeMux()
		n2.HandleFunc("GET /v1/node/halt", new(halt).serveReach)
		n2.HandleFunc("POST /v1/node/halt", func(w http.ResponseWriter, r *http.Request) {
			var order control.Halt
			if err := nodeapi.ReadJSON(r, &order); err != nil {
				t.Error(err)
			}
			told <- order
			nodeapi.WriteJSON(w, struct{}{})
		})
		nodes := lamdtest.Nodes{"n2": n2}
		if c.n3 != nil {
			nodes["n3"] = c.n3
		}
		h := newHalt("n1", lamdtest.Peers(t, nodes), nil, lamdtest.Log(t))
		r := httptest.NewRequest(http.MethodPost, "/v1/halt", strings.NewReader("{}"))
		w := httptest.NewRecorder()
		h.serveAll(w, r.WithContext(control.WithCaller(r.Context(), control.Caller{UID: uint32(os.Getuid())})))
		var got control.Halted
		if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
			t.Fatal(err)
		}
		if a, b := <-told, <-h.told; !reflect.DeepEqual(got, c.want) || a.Partly != (c.n3 != nil) || b.Partly != (len(c.want.Missed) > 0) {
			t.Errorf("%s: %+v, told %+v and %+v", name, got, a, b)
		}
	}
}
