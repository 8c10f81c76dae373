package node

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// testNode is a node without a leader, whose pods are fakes.
func testNode(t *testing.T) *Node {
	t.Helper()
	dir := lamdtest.Dir(t)
	n := New(Config{
		Node: "n1", Dir: dir, Images: func(id job.ID) string { return filepath.Join(dir, "images", id.String()) }, Log: lamdtest.Log(t),
		Leader: &nodeapi.Leader{Who: lamdtest.Leading("").Who},
	})
	n.pods, _ = testPods(t)
	return n
}

// The next daemon takes over what lives and reports what does not, and what
// nobody hears of keeps nothing waiting.
func TestAdopts(t *testing.T) {
	m, s := testPods(t)
	alive := startOne(t, m, s, specOf(1, 1))
	startOne(t, m, s, specOf(2, 1)).die()
	next := restarted(t, m)
	l := &fakeLeader{}
	n := &Node{log: lamdtest.Log(t), pods: next, agent: testAgent(t, next, l)}
	if err := n.Claim(lamdtest.Context(t)); err != nil {
		t.Fatal(err)
	}
	n.adopt(lamdtest.Context(t))
	if got := l.gone(); len(got) != 1 || got[0] != 2 || len(next.list()) != 1 {
		t.Errorf("gone %v, there %v", got, next.list())
	}
	if err := n.End(); err != nil || alive.alive() || len(next.list()) != 0 {
		t.Errorf("end of a life: %v", err)
	}
}

// A report of a dead pod that finds no leader must not take the directory of
// its successor with it later.
func TestSuccessorOfADeadPodKeepsItsDirectory(t *testing.T) {
	m, s := testPods(t)
	startOne(t, m, s, specOf(7, 1)).die()
	next := restarted(t, m)
	l := &fakeLeader{}
	n := &Node{log: lamdtest.Log(t), pods: next, agent: testAgent(t, next, l)}
	now := lamdtest.Leading("")
	n.agent.leader.Who = now.Who
	if err := n.Claim(lamdtest.Context(t)); err != nil {
		t.Fatal(err)
	}
	adopted := make(chan struct{})
	go func() {
		defer close(adopted)
		n.adopt(lamdtest.Context(t))
	}()
	startOne(t, next, s, specOf(7, 2))
	now.Name("n2")
	<-adopted
	if got := l.gone(); len(got) != 1 {
		t.Errorf("gone %v", got)
	}
	if _, err := os.Stat(next.podDir(podOf(7)) + "/" + specFile); err != nil {
		t.Error(err)
	}
}

// A supervisor that is gone is as if it had never been here; one that only does not
// answer may yet.
func TestPodDown(t *testing.T) {
	for err, want := range map[error]apierror.Code{
		os.ErrNotExist: apierror.NoSuch, syscall.ECONNREFUSED: apierror.NoSuch, context.DeadlineExceeded: apierror.Unavailable,
	} {
		if got := apierror.CodeOf(podDown(podOf(7), err)); got != want {
			t.Errorf("%v: %s, want %s", err, got, want)
		}
	}
}

// TestRun: a node alone starts a pod, serves it to others, reports from it, and
// leaves it running at its end.
func TestRun(t *testing.T) {
	l := &fakeLeader{}
	s := &fakeStarter{t: t}
	leader := &nodeapi.Leader{Who: lamdtest.Leading("n2").Who, Peers: lamdtest.Peers(t, lamdtest.Nodes{"n2": l.handler()})}
	dir := lamdtest.Dir(t)
	n := New(Config{
		Node: "n1", Boot: 2, Dir: dir, Images: func(job.ID) string { return filepath.Join(dir, "images") },
		Leader: leader, Starter: s, Log: lamdtest.Log(t),
	})
	if err := n.Claim(lamdtest.Context(t)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	mux := http.NewServeMux()
	n.Routes(mux)
	others := lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})
	if err := others.Call(ctx, "n1", http.MethodPost, "/v1/node/start", specOf(7, 1), nil); err != nil {
		t.Fatal(err)
	}
	var st podapi.Status
	if err := others.Call(ctx, "n1", http.MethodGet, "/v1/pods/7.0"+podapi.PathStatus, nil, &st); err != nil || st.Job != 7 {
		t.Errorf("%+v, %v", st, err)
	}
	f := s.pods()[0]
	lamdtest.Eventually(t, "leases", func() bool { return leasesOf(f) > 0 })
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) || !f.alive() {
		t.Errorf("ended with %v, the pod lives: %v", err, f.alive())
	}
	if err := n.End(); err != nil || f.alive() {
		t.Errorf("end of a life: %v, the pod lives: %v", err, f.alive())
	}
}
