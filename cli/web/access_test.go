package web

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// TestAccess: the files are for every browser on this machine, the cluster for who has the
// token, and nothing for the pages of others.
func TestAccess(t *testing.T) {
	s := serve(t)
	key := "Bearer " + s.page.token
	for _, c := range []struct {
		name, method, host, path string
		header                   map[string]string
		want                     int
	}{
		{"the page", "GET", "127.0.0.1:8080", "/", nil, 200},
		{"through ssh", "GET", "localhost:9999", "/main.js", nil, 200},
		{"IPv6", "GET", "[::1]:9999", "/style.css", nil, 200},
		{"a name that leads here", "GET", "evil.example:8080", "/", nil, 403},
		{"a name that looks like ours", "GET", "localhost.evil.example", "/", nil, 403},
		{"an address of the network", "GET", "10.0.0.1:8080", "/", nil, 403},
		{"the cluster", "GET", "127.0.0.1:8080", "/v1/nodes", map[string]string{"Authorization": key}, 200},
		{"without token", "GET", "127.0.0.1:8080", "/v1/nodes", nil, 403},
		{"another token", "GET", "127.0.0.1:8080", "/v1/nodes", map[string]string{"Authorization": key + "A"}, 403},
		{"from another site", "GET", "127.0.0.1:8080", "/v1/nodes", map[string]string{"Authorization": key, "Origin": "http://evil.example"}, 403},
		{"from another port", "GET", "127.0.0.1:8080", "/v1/nodes", map[string]string{"Authorization": key, "Origin": "http://127.0.0.1:1"}, 403},
		{"from the page itself", "GET", "127.0.0.1:8080", "/v1/nodes", map[string]string{"Authorization": key, "Origin": "http://127.0.0.1:8080"}, 200},
		{"an order", "POST", "127.0.0.1:8080", "/v1/jobs/1/kill", map[string]string{"Authorization": key}, 405},
		{"what the page does not need", "GET", "127.0.0.1:8080", "/v1/jobs/1/wait", map[string]string{"Authorization": key}, 404},
	} {
		r := httptest.NewRequest(c.method, c.path, nil)
		r.Host = c.host
		for name, value := range c.header {
			r.Header.Set(name, value)
		}
		w := httptest.NewRecorder()
		s.page.handler().ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%s: status %d, want %d: %s", c.name, w.Code, c.want, w.Body)
		}
		if p := w.Header().Get("Content-Security-Policy"); !strings.Contains(p, "default-src 'none'") {
			t.Errorf("%s: the browser may do what it likes: %q", c.name, p)
		}
	}
}

// TestAnswersAreThoseOfTheDaemon: nothing is changed on the way, and why there is no answer
// is said.
func TestAnswersAreThoseOfTheDaemon(t *testing.T) {
	s := serve(t)
	ask := func(path string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		r.Host = "localhost"
		r.Header.Set("Authorization", "Bearer "+s.page.token)
		w := httptest.NewRecorder()
		s.page.handler().ServeHTTP(w, r)
		return w
	}
	if got := ask("/v1/jobs/1?old=1").Body.String(); got != answer(t, "/v1/jobs/1") {
		t.Errorf("another answer: %s", got)
	}
	s.silence()
	if w := ask("/v1/jobs/1?old=1"); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "no lamd answers") {
		t.Errorf("without a daemon: %d %s", w.Code, w.Body)
	}
}
