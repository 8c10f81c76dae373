package node

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Only a job's owner reaches its other pods, only on nodes of the cluster, and always over the same connection.
func TestRelayPairing(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/pods/7.3"+podapi.PathPair, func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.RemoteAddr) })
	other := httptest.NewServer(mux)
	defer other.Close()
	at := netip.MustParseAddrPort(other.Listener.Addr().String())
	peers := nodeapi.NewPeers(map[job.NodeID]netip.Addr{}, nil)
	peers.Port = int(at.Port())
	defer peers.Close()
	owner, m := uint32(os.Getuid())+1, newPods(t.TempDir(), nil, zerolog.Nop())
	if err := writePodDir(m.podDir(job.PodID{Job: 7}), podapi.PodSpec{Header: podapi.Header{Job: 7}, Spec: job.Spec{UID: owner}}); err != nil {
		t.Fatal(err)
	}
	n := &Node{cfg: Config{Leader: &nodeapi.Leader{Peers: peers}}, agent: &agent{node: "n1", pods: m}}
	ask := func(uid uint32, id job.ID, want int) string {
		t.Helper()
		body := lamdtest.JSON(t, podapi.PairRequest{Header: podapi.Header{Job: id}, To: 3, Host: at.Addr()})
		ctx, w := control.WithCaller(lamdtest.Context(t), control.Caller{UID: uid}), httptest.NewRecorder()
		if n.RelayPairing(w, httptest.NewRequestWithContext(ctx, http.MethodPost, podapi.PathPair, bytes.NewReader(body))); w.Code != want {
			t.Errorf("status %d, want %d: %s", w.Code, want, w.Body)
		}
		return w.Body.String()
	}
	ask(owner, 7, http.StatusServiceUnavailable)
	peers.Learn("n2", at.Addr())
	ask(owner+1, 7, http.StatusForbidden)
	ask(owner, 8, http.StatusNotFound)
	first := ask(owner, 7, http.StatusOK)
	if second := ask(owner, 7, http.StatusOK); first != second {
		t.Errorf("requests came from %s and %s", first, second)
	}
}
