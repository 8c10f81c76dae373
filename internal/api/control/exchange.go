package control

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
)

// Get passes on what a lamd answers to a GET of this protocol, such as "/v1/nodes?old=1",
// for readers that speak the protocol themselves. Every lamd is asked once. A stream is
// passed on while it comes, everything else once it is whole. The caller closes the body.
//
// Expected errors: *apierror.Error as the server put it; ErrNoDaemon; the context's.
func (c *Client) Get(ctx context.Context, path string, stream bool) (*http.Response, error) {
	resp, err := c.round(ctx, request{method: http.MethodGet, path: path, again: true, silence: readTimeout, stream: stream})
	var refused *apierror.Error
	switch {
	case err == nil:
		return resp, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errors.As(err, &refused):
		return nil, refused
	}
	return nil, apierror.New(apierror.Unavailable, "%w in %s: %v", ErrNoDaemon, c.where, err)
}

var errLost = errors.New("lost the lamd")

// ask sends r to one lamd. An error that forbids asking another is a
// *stopError: the server's own, or one after which it is not known whether a
// request that must not be repeated arrived.
func (c *Client) ask(ctx context.Context, socket string, r request) (*http.Response, error) {
	conn, err := c.dial(ctx, socket)
	if err != nil {
		return nil, err
	}
	resp, err := roundTrip(ctx, conn, r)
	if err == nil && resp.StatusCode < 300 && !r.stream {
		err = readWhole(resp)
	}
	if err != nil {
		_ = conn.Close()
		if !r.again {
			return nil, &stopError{apierror.New(apierror.Internal, "%w during %s %s: it may have been done: %w", errLost, r.method, r.path, err)}
		}
		return nil, err
	}
	if resp.StatusCode < 300 {
		return resp, nil
	}
	refused := apierror.Read(resp)
	_ = resp.Body.Close()
	if refused.Repeatable() && r.again {
		return nil, refused
	}
	return nil, &stopError{refused}
}

// readWhole reads the body of an answer. No answer is empty: an empty one means that
// the lamd ended.
//
// Expected errors: *cutError.
func readWhole(resp *http.Response) error {
	text, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	if err == nil && len(bytes.TrimSpace(text)) == 0 {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return &cutError{err}
	}
	resp.Body = io.NopCloser(bytes.NewReader(text))
	return nil
}

// heardConn is a connection whose reads fail when the other end says nothing for
// silence: a lamd that hangs, or is cut off, is left for another.
type heardConn struct {
	net.Conn
	silence time.Duration
}

// Read implements net.Conn.
func (c *heardConn) Read(p []byte) (int, error) {
	for {
		deadline := time.Now().Add(c.silence)
		if err := c.SetReadDeadline(deadline); err != nil {
			return 0, err
		}
		// If we notice the deadline late, we were suspended, and in a batch job so was lamd.
		if n, err := c.Conn.Read(p); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(deadline) < time.Second {
			return n, err
		}
	}
}

// roundTrip speaks HTTP over conn, which the body of the response owns.
func roundTrip(ctx context.Context, conn net.Conn, r request) (*http.Response, error) {
	if r.silence > 0 {
		conn = &heardConn{conn, r.silence}
	}
	used := false
	tr := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			if used {
				return nil, net.ErrClosed
			}
			used = true
			return conn, nil
		},
		DisableKeepAlives:  true,
		DisableCompression: true,
	}
	req, err := http.NewRequestWithContext(ctx, r.method, "http://lamd"+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	if len(r.body) > 0 {
		req.Header.Set("Content-Type", "application/json")
	}
	if r.key != "" {
		req.Header.Set(HeaderKey, r.key)
	}
	return tr.RoundTrip(req)
}
