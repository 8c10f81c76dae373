package podapi

import (
	"context"
	"net"
	"net/http"
	"time"
)

// Client returns a client that sends every request to a unix socket: that of a supervisor or, for
// PathBarrier and PathPair, that of its lamd.
func Client(socket string) *http.Client {
	d := &net.Dialer{Timeout: 2 * time.Second}
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return d.DialContext(ctx, "unix", socket)
		},
		DisableCompression: true,
	}}
}
