package nodeapi

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/test/faketime"
	"github.com/lampause/lampause/test/tier"
)

// A server that ends waits for its handlers, whose contexts end with it; one
// that ignores that is not waited for for ever.
func TestServersWaitForTheirHandlers(t *testing.T) {
	tier.Cluster(t)
	for name, stubborn := range map[string]bool{"handler that ends": false, "handler that does not": true} {
		t.Run(name, func(t *testing.T) {
			ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			in, release, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
			h := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				defer close(ended)
				close(in)
				<-r.Context().Done()
				if stubborn {
					<-release
				}
			})
			ctx, cancel := context.WithCancel(t.Context())
			served := make(chan error, 1)
			go func() { served <- Serve(ctx, &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}, ln) }()
			go func() {
				resp, err := http.Get("http://" + ln.Addr().String()) //nolint:noctx // ends with the server
				if err == nil {
					_ = resp.Body.Close()
				}
			}()
			<-in
			cancel()
			err = <-served
			select {
			case <-ended:
				if stubborn {
					t.Error("ended?")
				}
			default:
				if !stubborn {
					t.Error("the handler still works")
				}
			}
			if stubborn != strings.Contains(err.Error(), "did not end") {
				t.Error(err)
			}
			close(release)
			<-ended
		})
	}
}

func TestHandlersAreCounted(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var h handlers
		release := make(chan struct{})
		served := h.count(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
		ask := func() { served.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)) }
		go ask()
		synctest.Wait()
		time.AfterFunc(time.Second, func() { close(release) })
		if n := h.wait(time.Minute); n != 0 {
			t.Errorf("%d left", n)
		}
		func() { // is not let in: would otherwise find the channel closed, and be counted
			defer func() {
				if e := recover(); e != http.ErrAbortHandler { //nolint:errorlint // as net/http compares it
					t.Errorf("an answer of a server that has ended: %v", e)
				}
			}()
			ask()
		}()
		if h.n != 0 {
			t.Errorf("%d counted", h.n)
		}
	})
}
