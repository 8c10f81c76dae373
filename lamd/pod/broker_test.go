package pod

import (
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// broker completes barriers as the leader does.
type broker struct {
	h    *harness
	path string

	mu      sync.Mutex
	changed chan struct{}
	arrived map[int]map[job.PodIndex]map[string]string
	early   map[int]bool
	inc     job.Incarnation
	wanted  int                       // checkpoints that programs asked for
	pods    map[job.PodIndex]*testPod // of the checkpoint under way
}

func newBroker(t *testing.T, h *harness, path string) *broker {
	t.Helper()
	b := &broker{h: h, path: path, changed: make(chan struct{}), inc: 1}
	b.reset(1)
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o666); err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: b, ReadHeaderTimeout: time.Second}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close(); <-done })
	return b
}

// reset forgets everything: a new leader, or a new incarnation.
func (b *broker) reset(inc job.Incarnation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inc, b.arrived, b.early = inc, map[int]map[job.PodIndex]map[string]string{}, map[int]bool{}
	close(b.changed)
	b.changed = make(chan struct{})
}

// pull asks pods for their arrivals, as the leader does after a recovery. A rebuilt pod needs those of completed
// barriers if its ranks still ask for keys.
func (b *broker) pull(pods []*testPod) {
	for _, p := range pods {
		var all []podapi.Barrier
		if err := p.call(b.h.t.Context(), http.MethodGet, podapi.PathBarriers, nil, &all); err != nil {
			b.h.t.Fatal(err)
		}
		b.mu.Lock()
		for _, f := range all {
			b.arrive(p.index, f)
		}
		b.mu.Unlock()
	}
}

// arrive requires that mu is held.
func (b *broker) arrive(pod job.PodIndex, f podapi.Barrier) {
	if b.arrived[f.Seq] == nil {
		b.arrived[f.Seq] = map[job.PodIndex]map[string]string{}
	}
	if _, ok := b.arrived[f.Seq][pod]; !f.Ask && !ok {
		b.arrived[f.Seq][pod] = f.Puts
		close(b.changed)
		b.changed = make(chan struct{})
	}
}

func (b *broker) relayPairing(w http.ResponseWriter, r *http.Request) {
	var q podapi.PairRequest
	if !decode(w, r, &q) {
		return
	}
	b.mu.Lock()
	to := b.pods[q.To]
	b.mu.Unlock()
	var reply podapi.PairReply
	if err := to.call(r.Context(), http.MethodPost, podapi.PathPair, q, &reply); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	answerJSON(w, reply)
}

func (b *broker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == podapi.PathPair {
		b.relayPairing(w, r)
		return
	}
	if r.URL.Path == "/v1/jobs/7/checkpoint" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.wanted++
		answerJSON(w, control.Checkpointed{Epoch: 1})
		return
	}
	var f podapi.Barrier
	if json.NewDecoder(r.Body).Decode(&f) != nil {
		http.Error(w, "bad", http.StatusBadRequest)
		return
	}
	for {
		b.mu.Lock()
		if f.Incarnation != b.inc {
			b.mu.Unlock()
			http.Error(w, "stale", http.StatusConflict)
			return
		}
		b.arrive(f.Pod, f)
		if f.Early && !b.early[f.Seq] {
			b.early[f.Seq] = true
			close(b.changed)
			b.changed = make(chan struct{})
		}
		changed := b.changed
		done := len(b.arrived[f.Seq]) == len(b.h.layout) || b.early[f.Seq]
		reply := podapi.BarrierReply{Seq: f.Seq, Puts: map[string]string{}}
		for _, puts := range b.arrived[f.Seq] {
			maps.Copy(reply.Puts, puts)
		}
		b.mu.Unlock()
		if done {
			answerJSON(w, reply)
			return
		}
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
}
