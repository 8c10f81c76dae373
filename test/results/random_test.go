package results

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestRandomKills: at each gate of a random file script the job is killed, in some cases after a checkpoint.
func TestRandomKills(t *testing.T) {
	tier.Engine(t)
	const gates = 5
	const summary = `
cat log; cd ../..; find run/0 far -type f | sort | xargs stat -c '%n %h'; find run/0 far -type f ! -name '*.gz' | sort | xargs cksum`
	programs := t.TempDir()
	formattest.Must(t, progtest.Programs(t.Context(), "../..", programs))
	first, _ := strconv.ParseUint(os.Getenv("LAM_TEST_SEED"), 10, 64) // 0 if it is not set
	count := tier.Pick[uint64](3, 1)
	if os.Getenv("LAM_TEST_LONG") != "" {
		count = 500 / gates
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			script, r := "rank=0\n"+progtest.MakeFileScript(seed, gates)+summary, rand.New(rand.NewPCG(seed, 1))
			var steps []string
			for gate := 1; gate <= gates; gate++ {
				if steps = append(steps, fmt.Sprint("at ", gate)); r.IntN(3) == 0 {
					steps = append(steps, "checkpoint")
				}
				steps = append(steps, "crash", fmt.Sprint("pass ", gate))
			}
			var outputs [2]string
			for i, plain := range []bool{true, false} {
				s := newStage(t, programs, script, plain)
				if code := s.play(steps); code != 0 {
					t.Fatalf("plain=%v: exit %d after %q:\n%s\n%s", plain, code, steps, s.read("job.err"), script)
				}
				outputs[i] = s.read("job.out")
			}
			if d := cmp.Diff(outputs[0], outputs[1]); d != "" || outputs[0] == "" {
				t.Errorf("after %q (-plain +got):\n%s\n%s", steps, d, script)
			}
		})
	}
}
