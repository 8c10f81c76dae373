package mpi

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// refuseBarriers serves a lamd that passes each arrival on, and has the pod post it again.
func refuseBarriers(t *testing.T) (socket string, arrivals <-chan podapi.Barrier) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "s")
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	posted := make(chan podapi.Barrier)
	srv := &httptest.Server{Listener: l, Config: &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var b podapi.Barrier
		if json.NewDecoder(r.Body).Decode(&b) == nil {
			select {
			case posted <- b:
			case <-t.Context().Done():
			}
		}
		http.Error(w, "post again", http.StatusConflict)
	})}}
	srv.Start()
	t.Cleanup(srv.Close)
	return socket, posted
}

// A rank waits in a barrier of MPI_Init when a recovery begins. Its address from before the rollback must not reach
// the new incarnation, where another rank would connect to it.
func TestOpenBarrierStaysInItsIncarnation(t *testing.T) {
	socket, arrivals := refuseBarriers(t)
	var header atomic.Pointer[podapi.Header]
	header.Store(&podapi.Header{Job: 7, Incarnation: 1})
	l, err := New(Config{
		Pod:  podapi.PodSpec{Header: *header.Load(), Spec: job.Spec{Ranks: 2, Argv: []string{"program"}}, Placement: job.PodPlacement{Pod: 1, Ranks: []job.Rank{1}}},
		Lamd: socket, Header: func() podapi.Header { return *header.Load() }, Events: make(heard, 9), Log: zerolog.Nop(),
		Running: func() map[job.Rank]int { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = l.Run(t.Context()) }) // returns the context's error
	t.Cleanup(serving.Wait)
	publish := func(address string) {
		t.Helper()
		lines := "cmd=init pmi_version=1 pmi_subversion=1\ncmd=put kvsname=lam_7 key=address value=" + address + "\ncmd=barrier_in\n"
		if _, err := l.RankEnd(1).WriteString(lines); err != nil {
			t.Fatal(err)
		}
	}
	want := map[string]job.Incarnation{"old": 1, "new": 2}
	receive := func() (address string) {
		t.Helper()
		select {
		case b := <-arrivals:
			if address = b.Puts["address"]; b.Incarnation != want[address] {
				t.Fatalf("address %q is posted in incarnation %d", address, b.Incarnation)
			}
		case <-time.After(time.Minute):
			t.Fatal("no barrier is posted")
		}
		return address
	}

	l.Pause()
	beforeInit, err := l.Export()
	if err != nil {
		t.Fatal(err)
	}
	l.Resume()
	publish("old")
	receive()

	l.Pause()
	header.Store(&podapi.Header{Job: 7, Incarnation: 2})
	receive() // may have been posted before the recovery began
	receive()

	if err := l.Import(beforeInit); err != nil {
		t.Fatal(err)
	}
	l.Resume()
	publish("new")
	for receive() != "new" {
		t.Log("an old arrival was still under way")
	}
}
