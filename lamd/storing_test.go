package lamd

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestStoreRequestsAreCounted(t *testing.T) {
	for target, want := range map[string]bool{"vacate?to=/d": true, "checkpoint?to=/d": true, "stdin?offset=0": false} {
		var s storeRequests
		var counted bool
		h := s.count(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { counted = !s.none() }))
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/jobs/1/"+target, nil))
		if counted != want || !s.none() {
			t.Errorf("%s: counted %v, afterwards %v", target, counted, !s.none())
		}
	}
}
