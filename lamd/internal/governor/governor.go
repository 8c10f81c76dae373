package governor

import (
	"context"
	"net/http"
	"path"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/lamd/internal/idle"
)

const (
	lookEvery = time.Second
	busyShare = 10 // a process that uses more than 1/busyShare of a core is at work, whatever it does
)

// Governor switches between frugal and usual settings. Safe for concurrent use; a nil Governor does nothing.
type Governor struct {
	set  func(frugal bool)    // called for changes only
	used func() time.Duration // processor time so far

	mu     sync.Mutex // guards below, and orders the calls of set
	frugal bool
	active int  // requests under way
	worked bool // one has ended since the last look
}

// Run turns frugal after each period without work, until ctx ends and it restores the usual settings. While rest
// lasts, it wakes only with the rest of the daemon; rest may be nil.
func (g *Governor) Run(ctx context.Context, rest *idle.Lull) {
	if g == nil {
		return
	}
	defer g.look(true)
	for at, used := time.Now(), g.used(); rest.Rest(ctx) || wait.Sleep(ctx, wait.UntilTick(lookEvery)); {
		if period := time.Since(at); period >= lookEvery/2 {
			before := used
			at, used = time.Now(), g.used()
			g.look((used-before)*busyShare > period)
		}
	}
}

// look ends a period.
func (g *Governor) look(busy bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.turn(!busy && g.active == 0 && !g.worked)
	g.worked = false
}

// turn puts a decision in force. Precondition: mu is held.
func (g *Governor) turn(frugal bool) {
	if frugal != g.frugal {
		g.frugal = frugal
		g.set(frugal)
	}
}

// begin announces a request, which lasts until end is called.
func (g *Governor) begin(r *http.Request) (end func()) {
	if g == nil || routine(r) {
		return func() {}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.active++
	g.turn(false)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.active--
		g.worked = true
	}
}

// routine reports whether a request recurs, or stays open, while nothing happens. Streams that carry much are
// noticed by their processor time.
func routine(r *http.Request) bool {
	switch path.Base(r.URL.Path) {
	case "lease", "join", "leader", "health", "contact", "progress", "protection", "wait", "events", "stdin", "output", "ack":
		return true
	}
	return false
}

// Handler announces the requests that h serves.
func (g *Governor) Handler(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer g.begin(r)()
		h.ServeHTTP(w, r)
	})
}

// Transport announces the requests that t sends: a leader decodes the answers of many nodes at once.
func (g *Governor) Transport(t http.RoundTripper) http.RoundTripper { return governed{t, g} }

type governed struct {
	http.RoundTripper
	g *Governor
}

// RoundTrip implements http.RoundTripper.
func (t governed) RoundTrip(r *http.Request) (*http.Response, error) {
	defer t.g.begin(r)()
	return t.RoundTripper.RoundTrip(r)
}

// CloseIdleConnections is called by the method of http.Client.
func (t governed) CloseIdleConnections() {
	(&http.Client{Transport: t.RoundTripper}).CloseIdleConnections()
}
