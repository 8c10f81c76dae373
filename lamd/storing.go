package lamd

import (
	"net/http"
	"sync/atomic"
)

// storeRequests counts the requests that are storing a checkpoint in a shared directory. The job looks idle
// between their steps, but a hand-over of leadership would abort them. Safe for concurrent use.
type storeRequests struct{ active atomic.Int32 }

func (s *storeRequests) none() bool { return s.active.Load() == 0 }

func (s *storeRequests) count(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && r.URL.Query().Has("to") {
			s.active.Add(1)
			defer s.active.Add(-1)
		}
		h.ServeHTTP(w, r)
	})
}
