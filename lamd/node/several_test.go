package node

import (
	"net/http"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// second returns the specification of pod 1 of a job, with rank 1.
func second(id job.ID, built job.Incarnation) podapi.PodSpec {
	spec := specOf(id, built)
	spec.Placement = job.PodPlacement{Pod: 1, Ranks: []job.Rank{1}}
	spec.Book = []job.PodAddress{{Pod: 1, MAC: "02:00:00:00:00:02"}}
	return spec
}

// A node has two pods of one job: each is started, asked, killed and remembered alone.
func TestTwoPodsOfAJob(t *testing.T) {
	n := testNode(t)
	var s *fakeStarter
	n.pods, s = testPods(t)
	s.hook = func(f *fakePod) {
		rank := f.spec.Placement.Ranks[0]
		f.output = lamdtest.Sending(job.Output{Rank: rank, FD: 1, Data: []byte{'a' + byte(rank)}}, job.Output{Rank: rank, FD: 1, Offset: 1, EOF: true}, job.Output{Rank: rank, FD: 2, EOF: true})
	}
	ctx := lamdtest.Context(t)
	if err := n.Start(ctx, specOf(7, 1)); err != nil {
		t.Fatal(err)
	}
	if err := n.Start(ctx, second(7, 2)); err != nil {
		t.Fatal(err)
	}
	one, two := s.pods()[0], s.pods()[1]
	if !one.alive() || !two.alive() || one.dir == two.dir || one.spec.TmpDir == two.spec.TmpDir {
		t.Fatalf("in %s and %s, temporary files in %s and %s", one.dir, two.dir, one.spec.TmpDir, two.spec.TmpDir)
	}
	if err := n.Kill(ctx, nodeapi.KillRequest{Job: 7, Pod: 1, UpTo: 2, Drain: true}); err != nil || two.alive() || !one.alive() {
		t.Fatalf("%v: pod 0 lives: %v, pod 1: %v", err, one.alive(), two.alive())
	}
	if err := n.Start(ctx, second(7, 2)); apierror.CodeOf(err) != apierror.Stale {
		t.Errorf("pod 1 came back: %v", err)
	}
	if err := n.Kill(ctx, nodeapi.KillRequest{Job: 7, Pod: 0, UpTo: 2, Drain: true}); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	n.Routes(mux)
	others := lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})
	for pod, want := range []string{"a", "b"} {
		body, err := others.Open(ctx, "n1", nodeapi.PodPath(job.PodID{Job: 7, Pod: job.PodIndex(pod)}, podapi.PathOutput))
		if err != nil {
			t.Fatal(err)
		}
		if got := lamdtest.Frames(t, body); len(got) != 3 || string(got[0].Data) != want {
			t.Errorf("output of pod %d: %+v", pod, got)
		}
		_ = body.Close()
	}
}
