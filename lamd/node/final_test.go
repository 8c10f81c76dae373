package node

import (
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// The journals of a job's files go before its pod does, and only when nobody goes on from
// its images.
func TestFilesOfAnEndedJob(t *testing.T) {
	for _, c := range []struct {
		policy string
		final  bool
		want   int
	}{{"undo", true, 1}, {"undo", false, 0}, {"truncate", true, 0}} {
		n := testNode(t)
		pods, s := testPods(t)
		n.pods = pods
		spec := specOf(7, 1)
		spec.Spec.Files, spec.Spec.FilesDirs, spec.Spec.FilesKey = c.policy, []string{"/data"}, "k"
		f := startOne(t, pods, s, spec)
		if err := n.Kill(lamdtest.Context(t), nodeapi.KillRequest{Job: 7, Pod: 0, UpTo: 1, Final: c.final}); err != nil {
			t.Fatal(err)
		}
		f.mu.Lock()
		if f.finals != c.want || f.kills != 1 {
			t.Errorf("%+v: called final %d times, killed %d times", c, f.finals, f.kills)
		}
		f.mu.Unlock()
	}
}

// A pod that is removing journals lives until it has, and what it wrote is kept once.
func TestPodRemovesJournals(t *testing.T) {
	n := testNode(t)
	pods, s := testPods(t)
	n.pods = pods
	s.hook = func(f *fakePod) { f.output, f.removes = lamdtest.Sending(lamdtest.WholeOutput()...), 2 }
	spec := specOf(7, 1)
	spec.Spec.Files, spec.Spec.FilesDirs, spec.Spec.FilesKey = "undo", []string{"/data"}, "k"
	f := startOne(t, pods, s, spec)
	for i := range 3 {
		err := n.Kill(lamdtest.Context(t), nodeapi.KillRequest{Job: 7, Pod: 0, UpTo: 1, Drain: true, Final: true})
		f.mu.Lock()
		if done := i == 2; done != (err == nil) || !done && apierror.CodeOf(err) != apierror.NotNow || done != (f.kills == 1) || len(f.signals) != 1 {
			t.Errorf("request %d: %v; killed %d times, ranks ended %d times", i, err, f.kills, len(f.signals))
		}
		f.mu.Unlock()
	}
}
