package nodeapi

import (
	"context"
	"errors"
	"fmt"
	stdlog "log"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/job"
)

// handlersMax bounds how long the end of a server waits for handlers, whose
// contexts have ended.
const handlersMax = 5 * time.Second

// Serve runs srv on ln until ctx ends, then closes it with its connections
// (streams would keep a graceful shutdown waiting for ever) and waits for its
// handlers: what they use outlives them.
//
// Expected errors: ctx's; one that says that handlers did not end.
func Serve(ctx context.Context, srv *http.Server, ln net.Listener) error {
	var busy handlers
	srv.Handler = busy.count(srv.Handler)
	srv.BaseContext = func(net.Listener) context.Context { return ctx }
	stop := context.AfterFunc(ctx, func() { _ = srv.Close() })
	defer stop()
	err := srv.Serve(ln)
	if errors.Is(err, http.ErrServerClosed) {
		err = nil
	}
	if n := busy.wait(handlersMax); n > 0 {
		err = errors.Join(err, fmt.Errorf("%d requests did not end within %v", n, handlersMax))
	}
	if err != nil {
		return fmt.Errorf("serve %s: %w", ln.Addr(), err)
	}
	return ctx.Err()
}

// handlers counts the requests that are being handled. It is safe for
// concurrent use.
type handlers struct {
	mu    sync.Mutex // guards below
	n     int
	ended bool          // no request is let in any more
	idle  chan struct{} // closed when ended and n is 0
}

// count wraps a handler. If the request's context has ended when the handler returns, its
// answer may not be whole, so the connection is cut: an orderly end would make the answer
// look complete.
func (h *handlers) count(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		if h.ended {
			h.mu.Unlock()
			panic(http.ErrAbortHandler) // no answer: an empty one would say that it was done
		}
		h.n++
		h.mu.Unlock()
		defer func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.n--; h.n == 0 && h.ended {
				close(h.idle)
			}
		}()
		next.ServeHTTP(w, r)
		if r.Context().Err() != nil {
			panic(http.ErrAbortHandler)
		}
	})
}

// wait waits for all handlers to end, at most limit, and returns how many did
// not. It is called once.
func (h *handlers) wait(limit time.Duration) int {
	h.mu.Lock()
	h.ended, h.idle = true, make(chan struct{})
	if h.n == 0 {
		h.mu.Unlock()
		return 0
	}
	h.mu.Unlock()
	select {
	case <-h.idle:
		return 0
	case <-time.After(limit):
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.n
}

// ServeTCP serves h at an address of the node until ctx ends, to members of the cluster
// that self belongs to.
func ServeTCP(ctx context.Context, at netip.AddrPort, self *trust.Identity, h http.Handler, log zerolog.Logger) error {
	lc := net.ListenConfig{KeepAlive: 5 * time.Second}
	raw, err := lc.Listen(ctx, "tcp", at.String())
	if err != nil {
		return fmt.Errorf("node API: %w", err)
	}
	ln, err := self.Listen(raw)
	if err != nil {
		return errors.Join(fmt.Errorf("node API: %w", err), raw.Close())
	}
	return Serve(ctx, &http.Server{
		Handler: named(h), ReadHeaderTimeout: 10 * time.Second,
		ErrorLog: stdlog.New(strangers{log}, "", 0),
	}, ln)
}

// strangers takes the standard library's messages about failed connections. Anybody on the
// network can trigger them, so they are logged only on request.
type strangers struct{ log zerolog.Logger }

func (s strangers) Write(line []byte) (int, error) {
	s.log.Debug().Str("text", strings.TrimSpace(string(line))).Msg("connection refused")
	return len(line), nil
}

// callerKey is where a request's context has the node that it comes from.
type callerKey struct{}

// named makes the peer of a connection known to handlers.
func named(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if caller := trust.Caller(r.TLS); caller != "" {
			r = r.WithContext(context.WithValue(r.Context(), callerKey{}, caller))
		}
		next.ServeHTTP(w, r)
	})
}

// SpeaksFor refuses a request that speaks for another node than the one it comes from.
//
// Expected errors: apierror.Forbidden.
func SpeaksFor(ctx context.Context, node job.NodeID) error {
	if caller, ok := ctx.Value(callerKey{}).(job.NodeID); ok && caller != node {
		return apierror.New(apierror.Forbidden, "node %s cannot speak for %s", caller, node)
	}
	return nil
}
