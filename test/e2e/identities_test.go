package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/sitetest"
	"github.com/lampause/lampause/test/tier"
)

// A program remembers the identities of random files across stops, crashes and moves, which the seed chooses, too.
func TestFilesKeepTheirIdentities(t *testing.T) {
	tier.Cluster(t)
	program, err := os.ReadFile("testdata/remembers.py")
	seed, bad := strconv.ParseUint(cmp.Or(os.Getenv("LAM_TEST_SEED"), "1"), 10, 64)
	formattest.Must(t, err, bad)
	for i, lacks := range tier.Names(t, 1, "nothing", "rhel8") {
		for _, name := range []string{"batch", "mpirun"} {
			t.Run(name+"/"+lacks, func(t *testing.T) {
				sitetest.Imitate(t, lacks)
				asOneUser(t, func(t *testing.T, u user) {
					rememberFiles(&frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), batch: name == "batch"}, string(program), seed+uint64(i))
				})
			})
		}
	}
}

func rememberFiles(f *frontEnd, program string, seed uint64) {
	const gates = "abcde"
	choose, ranks := rand.New(rand.NewPCG(seed, 0)), 1
	argv := []string{"/usr/bin/python3", "-c", program, fmt.Sprint(seed), gates}
	if f.line = []string{"lam", "batch"}; !f.batch {
		f.bootAgain(2, 2)
		f.line, ranks = []string{"mpirun", "-n", "2", "--map-by", "node", "--launcher", "pmi", "--ckpt-interval", "1h"}, 2
	}
	f.line = append(f.line, argv...)
	crash := func() {
		if !f.batch {
			f.loseNode(1, choose.IntN(ranks))
			return
		}
		formattest.Must(f.t, f.run.cmd.Process.Kill())
		f.run.wait()
	}
	move := func() {
		if f.checkpoint(); !f.batch {
			node := string(f.nodeOf(1, choose.IntN(ranks)))
			f.must("lam", "drain", node)
			f.must("lam", "drain", "--off", node)
		}
	}
	faults := []func(){move, crash, crash}
	choose.Shuffle(len(faults), func(a, b int) { faults[a], faults[b] = faults[b], faults[a] })
	for i, fault := range slices.Concat([]func(){f.checkpoint}, faults, []func(){crash}) {
		f.submit()
		for rank := range ranks {
			f.run.awaitText(fmt.Sprintf("%d at %c", rank, gates[i]))
		}
		fault()
		f.pass(gates[i : i+1])
	}
	f.submit()
	if out := f.run.endsWith(0); strings.Count(out, "files after e") != ranks {
		f.t.Errorf("seed %d: the program printed:\n%s", seed, out)
	}
}
