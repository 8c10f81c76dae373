package lamd

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/leader/quorum"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// comeAnew asks the leader to make room for a node that joins a cluster without a log, and
// gives the node a boot that may join. The node may have been a voter: with an empty log it
// could vote twice in a term, so it must not start a log until its vote has been removed.
//
// Expected errors: those of the file system; a refusal of the leader; the context's.
func comeAnew(ctx context.Context, cfg *Config, peers *nodeapi.Peers, log zerolog.Logger) error {
	has, err := scheduler.HasLog(cfg.raftDir())
	if err != nil {
		return err
	}
	if has { // possibly just created: the daemon may have ended before it joined
		cfg.since, err = scheduler.Since(cfg.raftDir())
		return err
	}
	said := ""
	for ctx.Err() == nil {
		seat, err := askAnew(ctx, peers, cfg.Node)
		if err == nil {
			cfg.Boot, cfg.since = max(cfg.Boot, seat.Boot), seat.Since
			return nil
		}
		if c := apierror.CodeOf(err); c != "" && !c.Repeatable() {
			return fmt.Errorf("join without a log: %w", err)
		}
		if err.Error() != said {
			said = err.Error()
			log.Warn().Err(err).Msg("no place in the cluster yet")
		}
		wait.Sleep(ctx, nodeapi.RetryPause)
	}
	return ctx.Err()
}

func askAnew(ctx context.Context, peers *nodeapi.Peers, self job.NodeID) (seat scheduler.Seat, err error) {
	leader := quorum.Ask(ctx, peers, self)
	if leader == "" || leader == self { // others remember it from its former life
		return seat, apierror.New(apierror.Unavailable, "nobody leads the cluster")
	}
	ctx, cancel := context.WithTimeout(ctx, nodeapi.ShortMax)
	defer cancel()
	err = peers.Call(ctx, leader, http.MethodPost, "/v1/anew", self, &seat)
	return seat, err
}

// peersOf returns a client for the other daemons, as known at boot.
func peersOf(cfg Config) *nodeapi.Peers {
	known := map[job.NodeID]netip.Addr{}
	for _, p := range cfg.Peers {
		known[p.Node] = p.Addr
	}
	p := nodeapi.NewPeers(known, cfg.Identity)
	p.Port = cfg.port(nodeapi.Port)
	return p
}
