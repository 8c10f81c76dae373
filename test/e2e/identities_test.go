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

// A restore that changes none of the job's files adds no filter.
func TestStatIsInterceptedOnlyForRestoredFiles(t *testing.T) {
	tier.Cluster(t)
	const filters = `grep -c . input; grep Seccomp_filters /proc/$$/status; `
	for _, name := range []string{"batch", "mpirun"} {
		for scratch, added := range map[string]bool{"": false, ": >$TMPDIR/file; ": true} {
			t.Run(fmt.Sprint(name, "/", added), func(t *testing.T) {
				t.Parallel()
				asOneUser(t, func(t *testing.T, u user) {
					f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), batch: name == "batch"}
					f.options = []string{"-x", "TMPDIR="} // a chosen one outlives a node of a local cluster, and needs no restore
					f.launch("sh", "-ec", gates+scratch+"echo x >input; exec 3>>log 4<input; "+filters+"gate a; "+filters)
					f.checkpoint()
					before, after, _ := strings.Cut(f.finish("a", 0), "at a\n")
					if (before != after) != added {
						t.Errorf("before: %q, after: %q", before, after)
					}
				})
			})
		}
	}
}

// Nor does the shared memory of an MPI, which loses its name in the first restart.
func TestSegmentsDoNotInterceptStat(t *testing.T) {
	tier.Cluster(t)
	const program = `import mmap, os, time
fd = os.open("/dev/shm/ucx_shm_posix_1", os.O_CREAT | os.O_RDWR); os.remove("/dev/shm/ucx_shm_posix_1")
os.ftruncate(fd, 4096); segment = mmap.mmap(fd, 4096)
filters = lambda: [line for line in open("/proc/self/status") if "Seccomp" in line]
before = filters(); print("at a", flush=True)
while not os.path.exists(os.environ["HOME"] + "/a"): time.sleep(0.05)
print("same", filters() == before)`
	asOneUser(t, func(t *testing.T, u user) {
		f := &frontEnd{stoppedJob: newStoppedJob(prepare(t, u)), options: []string{"--launcher", "pmi"}}
		f.launch("/usr/bin/python3", "-c", program)
		f.checkpoint()
		f.loseNode(1, 0)
		f.checkpoint()
		if out := f.finish("a", 0); !strings.Contains(out, "same True") {
			t.Errorf("the program printed:\n%s", out)
		}
	})
}
