package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// A pod that was rebuilt wants earlier bytes first; the sender is told which,
// and what it may forget.
func TestStdinGoesBack(t *testing.T) {
	w := newWorld()
	building := true // asked for the first time: its place is not known yet
	rebuilt := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, podapi.PathStatus):
			if building {
				building = false
				nodeapi.WriteJSON(rw, podapi.Status{State: "building"})
				return
			}
			nodeapi.WriteJSON(rw, podapi.Status{StdinOffset: 3})
		case r.URL.Query().Get("offset") == "3":
			nodeapi.WriteJSON(rw, podapi.StdinTaken{Offset: 6, Safe: 2, SafeEOF: true})
		default:
			apierror.Write(rw, apierror.New(apierror.Stale, "offset 3 is next"))
		}
	})
	a := w.api(t, lamdtest.Nodes{"n1": rebuilt})
	a.cfg.Lead = leads(1)
	for _, c := range []struct{ offset, want string }{
		{"5", `{"offset":3,"safe":0}`},
		{"3", `{"offset":6,"safe":2,"safe_eof":true}`},
	} {
		r := httptest.NewRequest(http.MethodPost, "/v1/jobs/7/stdin?eof=1&offset="+c.offset, strings.NewReader("abc"))
		if got := ask(t, as(1000, a.Handler()), r); got.Code != http.StatusOK || strings.TrimSpace(got.Body.String()) != c.want {
			t.Errorf("at %s: %d %s, want %s", c.offset, got.Code, got.Body, c.want)
		}
	}
}
