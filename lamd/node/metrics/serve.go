package metrics

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/net/netutil"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Path of the metrics, which Prometheus expects there.
const Path = "/metrics"

// again is how long a server whose port is taken waits before it retries.
const again = 10 * time.Second

// connectionsMax bounds how many of the daemon's descriptors outside clients can use.
// Further connections wait until others end.
const connectionsMax = 16

// Serve answers any client that reaches an address, until ctx ends. If the address cannot
// be bound, the node runs without it and retries: a port must not cost any rank.
//
// Expected errors: ctx's.
func (m *Metrics) Serve(ctx context.Context, at netip.AddrPort) error {
	mux := http.NewServeMux()
	mux.Handle("GET "+Path, m.ForAll())
	said := ""
	for ctx.Err() == nil {
		ln, err := (&net.ListenConfig{}).Listen(ctx, "tcp", at.String())
		if err == nil {
			said = ""
			m.cfg.Log.Info().Stringer("address", at).Msg("metrics are served")
			err = nodeapi.Serve(ctx, &http.Server{Handler: mux, ReadTimeout: again, WriteTimeout: time.Minute, IdleTimeout: 3 * time.Minute}, netutil.LimitListener(ln, connectionsMax))
		}
		if ctx.Err() == nil && err != nil && err.Error() != said {
			said = err.Error()
			m.cfg.Log.Error().Err(err).Msg("metrics are not served")
		}
		wait.Sleep(ctx, again)
	}
	return ctx.Err()
}
