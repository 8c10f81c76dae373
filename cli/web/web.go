// Package web serves the page of a cluster to the browser of its user: nodes, jobs, what
// happened to each rank, and what ranks print.
//
// The page itself is in page/: one HTML file, one style sheet and modules that no tool
// has to build. It reads the same API as `lam`: whatever it asks of /v1 is passed on to a
// daemon and comes back as it is. It is read-only, and limited to the paths listed in handler.
//
// Access requires the token, which is in the address of the page, after the #.
// Browsers never send that part, so it is in no log and in no referrer. The page keeps it
// for its own tab and sends it as a header, which no other site can make a browser do.
package web

import (
	"context"
	"crypto/rand"
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
)

//go:embed page
var files embed.FS

// HeaderClock of an answer is the time of this machine, in Unix milliseconds: the clock of
// the browser may differ.
const HeaderClock = "X-Lam-Clock"

// Page serves one cluster. It is safe for concurrent use.
type Page struct {
	client *control.Client
	token  string
	clock  func() time.Time
}

// New returns the page of the cluster that the client reaches, with a token of its own.
func New(c *control.Client) *Page { return &Page{client: c, token: rand.Text(), clock: time.Now} }

// Listen takes a port of the loopback interface, any that is free for 0.
//
// Expected errors: those of net.Listen.
func Listen(ctx context.Context, port int) (net.Listener, error) {
	ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return nil, fmt.Errorf("web page: %w", err)
	}
	return ln, nil
}

// Address is what to open in a browser, if the page is served at ln. Anyone who knows it can read what the
// user of the client can.
func (p *Page) Address(ln net.Listener) string {
	return "http://" + ln.Addr().String() + "/#" + p.token
}

// Serve answers browsers until ctx ends, and closes ln.
//
// Expected errors: those of the listener.
func (p *Page) Serve(ctx context.Context, ln net.Listener) error {
	srv := &http.Server{
		Handler:           p.handler(),
		ReadHeaderTimeout: 10 * time.Second,
		BaseContext:       func(net.Listener) context.Context { return ctx }, // ends the streams
	}
	done := make(chan struct{})
	defer func() { <-done }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer close(done)
		<-ctx.Done()
		_ = srv.Close() // nobody waits for the rest of an answer
	}()
	if err := srv.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("web page: %w", err)
	}
	return nil
}

// handler returns the routes: the files of the page, which hold nothing secret, and what
// the page may read of the API.
func (p *Page) handler() http.Handler {
	mux := http.NewServeMux()
	for _, path := range []string{"/v1/nodes", "/v1/spares", "/v1/jobs", "/v1/jobs/{job}", "/v1/jobs/{job}/protection"} {
		mux.Handle("GET "+path, p.withToken(p.passOn(false)))
	}
	for _, path := range []string{"/v1/events", "/v1/jobs/{job}/output"} {
		mux.Handle("GET "+path, p.withToken(p.passOn(true)))
	}
	page, err := fs.Sub(files, "page")
	if err != nil {
		panic(err) // the name is a constant
	}
	mux.Handle("GET /", http.FileServerFS(page))
	return guarded(mux)
}

// passOn proxies the browser's request to a daemon.
func (p *Page) passOn(stream bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		resp, err := p.client.Get(r.Context(), r.URL.RequestURI(), stream)
		w.Header().Set(HeaderClock, strconv.FormatInt(p.clock().UnixMilli(), 10))
		if err != nil {
			apierror.Write(w, err)
			return
		}
		defer func() { _ = resp.Body.Close() }()
		w.Header().Set("Content-Type", "application/json")
		if old := resp.Header.Get(control.HeaderOld); old != "" {
			w.Header().Set(control.HeaderOld, old)
		}
		if err := copyNow(w, resp.Body); err != nil {
			panic(http.ErrAbortHandler) // the browser must not take it for the whole answer
		}
	}
}

// copyNow copies without buffering: a stream may be idle for a long time.
func copyNow(w http.ResponseWriter, r io.Reader) error {
	flush := http.NewResponseController(w).Flush
	buf := make([]byte, 32<<10)
	for {
		n, err := r.Read(buf)
		if n > 0 {
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			if err := flush(); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}
