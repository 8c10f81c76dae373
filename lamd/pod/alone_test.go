package pod

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// Programs that talk to nobody are protected like all others: an MPI program of
// one rank with threads, and several that are no MPI programs, of which some
// have ended already.
func TestRanksAlone(t *testing.T) {
	tier.Cluster(t)
	inOneCluster(t, func(t *testing.T) {
		// Without children, which would end between epoch and rollback. It does not end
		// before the gate is there.
		gate := filepath.Join(t.TempDir(), "gate")
		count := `n=100; [ $PMI_RANK = 1 ] && n=1
			i=0; while [ $i -lt $n ]; do
				echo "step $i of $PMI_RANK"; i=$((i+1))
				j=0; while [ $j -lt 3000 ]; do j=$((j+1)); done
				while [ $i = 90 ] && [ ! -e ` + gate + ` ]; do :; done
			done`
		for name, c := range map[string]struct {
			pods int
			argv []string
		}{
			"one rank with threads": {1, []string{compile(t, "alone"), "300"}},
			"one node is through":   {2, []string{"/bin/sh", "-c", count}},
		} {
			t.Run(name, func(t *testing.T) {
				if err := os.WriteFile(gate, nil, 0o600); err != nil {
					t.Fatal(err)
				}
				want := undisturbed(t, c.pods, 1, c.argv...)
				if err := os.Remove(gate); err != nil {
					t.Fatal(err)
				}
				h := newHarness(t, c.pods, 1, c.argv...)
				h.startAll()
				if c.pods > 1 {
					wantOK(t, h.pods[1].wait(runLimit), 1)
				}
				h.pods[0].waitOutput(0, "step 20 ")
				h.checkpoint(1)
				h.pods[0].waitOutput(0, "step 60 ")
				if err := unix.Kill(h.pods[0].status.Ranks[0].PID, unix.SIGKILL); err != nil {
					t.Fatal(err)
				}
				h.pods[0].wait(runLimit)
				h.header.Attempt++
				if err := h.tryCheckpoint(h.epoch + 1); err == nil {
					t.Fatal("an epoch was taken to which nobody wants to return: a rank was killed before")
				}
				h.lose(0)
				h.recover(1, 0)
				h.checkpoint(h.epoch + 2)
				if c.pods > 1 {
					h.lose(1)
					h.recover(0, 1)
					h.lose(0) // the other one is rebuilt, without a process
					h.recover(1, 0)
				}
				if err := os.WriteFile(gate, nil, 0o600); err != nil {
					t.Fatal(err)
				}
				wantOK(t, h.waitAll(runLimit), c.pods)
				if _, got := h.pods[0].outputFrom(job.Rank(0), 1); got != want {
					t.Errorf("output differs:\n%s\nwant\n%s", got, want)
				}
			})
		}
	})
}
