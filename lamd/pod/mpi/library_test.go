package mpi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// heard is what a Library told.
type heard chan string

func (h heard) Ready() { h <- "ready" }
func (h heard) Final() { h <- "final" }
func (h heard) Abort(r job.Rank, code int, text string) {
	h <- fmt.Sprintf("abort %d %d %s", r, code, text)
}

func (h heard) Unserved(r job.Rank, text string) { h <- fmt.Sprintf("unserved %d %s", r, text) }

// lamd answers every barrier as if the other pod had come with a value.
func lamd(t *testing.T) (socket string) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var f podapi.Barrier
		if err := json.NewDecoder(r.Body).Decode(&f); err != nil || f.Incarnation != 3 || f.Pod != 1 {
			http.Error(w, "not the barrier of this pod", http.StatusBadRequest)
			return
		}
		puts := map[string]string{"theirs": fmt.Sprint("value", f.Seq)}
		_ = json.NewEncoder(w).Encode(podapi.BarrierReply{Seq: f.Seq, Puts: puts}) // the client sees it
	})}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close(); <-done })
	return socket
}

// A rank goes through MPI_Init: it meets a rank of another pod, and is ready for a
// checkpoint when it is connected to all.
func TestStartOfMPI(t *testing.T) {
	program := exec.CommandContext(t.Context(), "sleep", "60")
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = program.Wait() }() // killed
	defer func() { _ = program.Process.Kill() }()
	events := make(heard, 9)
	h := podapi.Header{Job: 7, Incarnation: 3}
	l, err := New(Config{
		Pod: podapi.PodSpec{
			Header: h, Spec: job.Spec{Ranks: 2, Argv: []string{"sleep"}}, Placement: job.PodPlacement{Pod: 1, Ranks: []job.Rank{1}},
		},
		Lamd: lamd(t), Header: func() podapi.Header { return h }, Events: events, Log: zerolog.Nop(),
		Running: func() map[job.Rank]int { return map[job.Rank]int{1: program.Process.Pid} },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	rank := bufio.NewReader(l.RankEnd(1))
	ask := func(line, want string) {
		t.Helper()
		if _, err := l.RankEnd(1).WriteString(line + "\n"); err != nil {
			t.Fatal(err)
		}
		if got, err := rank.ReadString('\n'); err != nil || strings.TrimSpace(got) != want {
			t.Fatalf("%s: %q (%v), want %q", line, got, err, want)
		}
	}
	wantStarted := func(ends int, want string) {
		t.Helper()
		got := fmt.Sprint(l.Started(map[job.Rank]int{1: ends}))
		if got != want {
			t.Errorf("with %d ends of connections: %s, want %s", ends, got, want)
		}
	}
	wantStarted(0, "<nil>") // no MPI program, as far as anybody knows
	ask("cmd=init pmi_version=1 pmi_subversion=1", "cmd=response_to_init pmi_version=1 pmi_subversion=1 rc=0")
	if l.Idle(0) {
		t.Error("idle before the other pod was heard of")
	}
	ask("cmd=barrier_in", "cmd=barrier_out")
	if !l.Idle(0) || l.Idle(time.Hour) {
		t.Errorf("after a barrier: idle %v, for an hour %v", l.Idle(0), l.Idle(time.Hour))
	}
	ask("cmd=get kvsname=lam_7 key=theirs", "cmd=get_result rc=0 msg=success value=value1")
	wantStarted(3, "rank 1 is in MPI_Init")
	if len(events) != 0 {
		t.Errorf("after one barrier: %s", <-events)
	}
	ask("cmd=put kvsname=lam_7 key=second value=v", "cmd=put_result rc=0 msg=success")
	ask("cmd=barrier_in", "cmd=barrier_out")
	if got := <-events; got != "ready" {
		t.Errorf("after MPI_Init: %s", got)
	}
	wantStarted(0, "rank 1 is not yet connected to all")
	wantStarted(1, "<nil>")
	if f := l.Barriers(); len(f) != 2 || f[1].Seq != 2 || f[1].Pod != 1 || f[1].Incarnation != 3 {
		t.Errorf("barriers: %+v", f)
	}
	if _, err := l.RankEnd(1).WriteString("cmd=abort exitcode=7\n"); err != nil {
		t.Fatal(err)
	}
	if got := <-events; !strings.HasPrefix(got, "abort 1 7") {
		t.Errorf("after MPI_Abort: %s", got)
	}
}
