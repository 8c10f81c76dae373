package lamd

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// A node without a log does not start before a leader has made a place for it.
func TestComeAnew(t *testing.T) {
	var asked atomic.Int32
	var refusal atomic.Pointer[apierror.Error]
	others := http.NewServeMux()
	others.HandleFunc("GET /v1/leader", func(w http.ResponseWriter, _ *http.Request) {
		leader := job.NodeID("n2")
		if asked.Add(1) == 1 {
			leader = "n1" // from before
		}
		nodeapi.WriteJSON(w, leader)
	})
	nodeapi.Answer(others, "POST /v1/anew", func(_ context.Context, _ job.NodeID) (seat scheduler.Seat, err error) {
		switch no := refusal.Load(); {
		case no != nil:
			return seat, no
		case asked.Load() == 2:
			return seat, nodeapi.ErrNotLeading
		}
		return scheduler.Seat{Boot: 5, Since: scheduler.Position{Term: 2, Index: 7}}, nil
	})
	peers := lamdtest.Peers(t, lamdtest.Nodes{"n1": nil, "n2": others})
	cfg := Config{Node: "n1", Boot: 1, StateDir: t.TempDir(), Join: true}
	ctx := lamdtest.Context(t)
	if err := comeAnew(ctx, &cfg, peers, lamdtest.Log(t)); err != nil || cfg.Boot != 5 || cfg.since.Index != 7 || asked.Load() != 3 {
		t.Errorf("boot %d after %d questions, %v", cfg.Boot, asked.Load(), err)
	}
	refusal.Store(apierror.New(apierror.Forbidden, "no"))
	if err := comeAnew(ctx, &cfg, peers, lamdtest.Log(t)); apierror.CodeOf(err) != apierror.Forbidden {
		t.Errorf("refused: %v", err)
	}
	if err := os.Mkdir(cfg.raftDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(cfg.raftDir(), "raft.db"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(cfg.raftDir(), "since.json"), []byte(`{"term":2,"index":7}`), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg = Config{Node: "n1", Boot: 1, StateDir: cfg.StateDir, Join: true} // the daemon ended before it joined
	if err := comeAnew(ctx, &cfg, peers, lamdtest.Log(t)); err != nil || !joinOf(cfg, nil, 0).Fresh {
		t.Errorf("with a log nobody is asked: %v; since %v", err, cfg.since)
	}
}
