package conduct

import (
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
)

func TestSpareTakes(t *testing.T) {
	const mb, gb = 1 << 20, 1 << 30
	for name, c := range map[string]struct {
		sizes  []int64
		spares []job.NodeID // in turn
		want   string       // x for each pod that goes to its spare
	}{
		"small":             {[]int64{100 * mb, 100 * mb, 100 * mb, 100 * mb}, []job.NodeID{"s"}, "xxxx"},
		"two large":         {[]int64{200 * gb, 199 * gb}, []job.NodeID{"s"}, "xx"},
		"four large":        {[]int64{200 * gb, 200 * gb, 200 * gb, 200 * gb}, []job.NodeID{"s"}, "xx--"},
		"two spares":        {[]int64{gb, gb, gb, gb, gb}, []job.NodeID{"s", "t"}, "xxxx-"},
		"between":           {[]int64{300 * mb, 300 * mb, 300 * mb, 300 * mb}, []job.NodeID{"s"}, "xxx-"},
		"one large of four": {[]int64{mb, 8 * gb, mb, mb}, []job.NodeID{"s"}, "xxxx"},
	} {
		var pods []scheduler.Pod
		sizes, got := map[job.PodIndex]int64{}, ""
		for i, size := range c.sizes {
			pods = append(pods, scheduler.Pod{Index: job.PodIndex(i), Intended: c.spares[i%len(c.spares)]})
			sizes[job.PodIndex(i)] = size
		}
		takes := spareTakes(pods, sizes)
		for _, p := range pods {
			got += map[bool]string{true: "x", false: "-"}[takes[p.Index]]
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// Eight nodes with one spare: small replicas all go to the spare, large ones are spread, and the job recovers from either.
func TestReplicasAreSpread(t *testing.T) {
	for memory, most := range map[int64]int{100 << 20: 8, 200 << 30: 2} {
		w := newWorld(1, 8, 1)
		w.memory = memory
		w.start(simSpec(16, 3*time.Second))
		w.run(time.Minute, func() bool { return w.commits > 0 })
		received := map[job.NodeID]int{}
		for _, im := range w.st.Jobs[1].Newest().Images {
			received[im.Holders[1]]++
		}
		for _, n := range received {
			if n > most || received["n9"] != most {
				t.Errorf("pods of %s: the nodes received %v", job.SizeText(memory), received)
				break
			}
		}
		w.crash("n7", false)
		if err := w.finish(); err != nil || *w.st.Jobs[1].ExitCode != 0 || w.st.Jobs[1].Bills[0].Epoch == 0 {
			t.Errorf("pods of %s: %v, %+v", job.SizeText(memory), err, w.st.Jobs[1].Bills)
		}
	}
}

// A pod leaves the read-back to the replica only if one is sent, and a replica that finds the original damaged ends
// the checkpoint at once.
func TestReplicaReadsBack(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		s := newStepped(t, 1, func(sp *job.Spec) { sp.Replicas = replicas })
		s.checkpoint()
		for _, op := range stall {
			s.answer(Done{}, bothOps[op]...)
		}
		if call, ok := s.find("write 0").(Call); !ok || call.Request.Replicated != (replicas > 1) {
			t.Errorf("%d replicas: %+v", replicas, call.Request)
		}
		if replicas == 1 {
			continue
		}
		s.answer(Done{Reply: &podapi.PhaseReply{Written: &job.Written{Digest: "d"}}}, "write 0")
		s.answer(Done{Failure: &apierror.Error{Code: apierror.NoCopy, Text: "checksum"}, Damaged: []job.NodeID{s.job().Pods[0].Node}}, "copy 0")
		if said := s.epochsSaid(); !strings.Contains(said, "abandon: the image of") || !strings.Contains(said, "damaged on its disk") {
			t.Errorf("after damage: %s", said)
		}
	}
}
