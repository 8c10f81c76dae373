package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// The three applications of TestOwnLaunchers run side by side with larger inputs, for about
// ten minutes on two busy cores, and each loses ten nodes.
func TestApplicationsAtLength(t *testing.T) {
	tier.Site(t)
	if os.Getenv("LAM_TEST_LONG") == "" {
		t.Skip("takes up to half an hour: LAM_TEST_LONG=1")
	}
	users := usersHere(t)
	var all sync.WaitGroup // t.Parallel would run no more of them than there are cores
	for _, k := range []launchedCase{lammps(t, 1, 24, 2500), espresso(t, 1, 200, 140), openFOAM(t, 1, 400, 360)} {
		k.pods = slices.Repeat(k.pods, 5)
		all.Go(func() {
			t.Run(k.name, func(t *testing.T) { k.run(t, boot(t, users[len(users)-1], 2, 1), 5*time.Second, 30*time.Minute) })
		})
	}
	all.Wait()
}

// launchedCase is a job that loses nodes, and is compared with a run outside of lampause.
type launchedCase struct {
	name  string
	needs string   // a command that succeeds where the program is installed
	env   []string // of all commands
	input string   // a command that writes the input into the working directory
	plain []string // launcher and options outside of lampause
	args  []string // options of mpirun
	prog  []string
	pods  []int  // whose nodes are lost, one after the other; 0 has the launcher
	lines string // that count; empty for all. They have to come all along the run
	tidy  string // a command that takes the time of day out of the files
}

const hasOpenMPI = "command -v mpicc.openmpi"

// onTwoNodes is a program of Open MPI. There may be more ranks than cores.
func onTwoNodes(name string, perNode int, prog ...string) launchedCase {
	both := []string{"-n", strconv.Itoa(2 * perNode), "--oversubscribe", "--bind-to", "none", "--mca", "mpi_yield_when_idle", "1"}
	return launchedCase{
		name: name, needs: hasOpenMPI, prog: prog, pods: []int{1, 0},
		plain: append([]string{"orterun", "--allow-run-as-root"}, both...),
		args:  append([]string{"-N", strconv.Itoa(perNode)}, both...),
		env:   []string{"OMP_NUM_THREADS=1", "OPENBLAS_NUM_THREADS=1"},
	}
}

func mpi4py(t *testing.T, perNode, steps int) launchedCase {
	k := onTwoNodes("mpi4py", perNode, "/usr/bin/python3", testdata(t)+"/heat.py", strconv.Itoa(steps))
	k.needs = "/usr/bin/python3 -c 'import mpi4py'"
	return k
}

func lammps(t *testing.T, perNode, cells, steps int) launchedCase {
	k := onTwoNodes("LAMMPS", perNode, "lmp", "-log", "none", "-in", "melt.in")
	k.needs, k.input = "command -v lmp", fmt.Sprintf("sh '%s/melt.sh' %d %d", testdata(t), cells, steps)
	k.lines = `^ +[0-9]+ +[-0-9.]+ `
	return k
}

// espresso and openFOAM print times in every step. Live output would bring the lines after
// them a second time.
func espresso(t *testing.T, perNode, cutoff, steps int) launchedCase {
	k := onTwoNodes("Quantum ESPRESSO", perNode, "pw.x", "-in", "hydrogen.in")
	k.needs, k.input = "command -v pw.x", fmt.Sprintf("sh '%s/hydrogen.sh' %d %d", testdata(t), cutoff, steps)
	k.args = append(k.args, "--output", "committed")
	k.lines = `energy|accuracy|force =|temperature|^H `
	k.tidy = `sed -Ei '/<(created|closed|cpu|wall)[ >]/d' out/h.xml out/h.save/*.xml`
	return k
}

func openFOAM(t *testing.T, perNode, cells, steps int) launchedCase {
	k := onTwoNodes("OpenFOAM", perNode, "icoFoam", "-parallel")
	k.needs, k.input = "command -v icoFoam", fmt.Sprintf("sh '%s/cavity.sh' %d %d %d", testdata(t), cells, steps, 2*perNode)
	k.env = append(k.env, "WM_PROJECT_DIR=/usr/share/openfoam")
	k.args = append(k.args, "--output", "committed")
	k.lines = `^Time =|Courant|residual|continuity`
	return k
}

func testdata(t *testing.T) string {
	dir, err := filepath.Abs("testdata")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// run runs the case without lampause, and then in the cluster with a checkpoint at every
// interval. Each of the two has limit to end.
func (k launchedCase) run(t *testing.T, shared *cluster, interval, limit time.Duration) {
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", k.needs+"\ncommand -v "+k.plain[0]).CombinedOutput(); err != nil {
		t.Skipf("not installed: %q or %s fails: %v\n%s", k.needs, k.plain[0], err, out)
	}
	c := *shared
	c.t, c.env = t, slices.Concat(c.env, k.env)
	calm, loss := filepath.Join(c.dir, t.Name(), "calm"), filepath.Join(c.dir, t.Name(), "loss")
	inBoth := func(script string) {
		for _, dir := range []string{calm, loss} {
			c.must("/usr/bin/env", "-C", dir, "sh", "-c", script)
		}
	}
	c.must("/bin/mkdir", "-p", calm, loss)
	inBoth(k.input)

	began := time.Now()
	r := c.startCommand(limit, "/usr/bin/env", slices.Concat([]string{"-C", calm}, k.plain, k.prog)...)
	code, out := r.wait()
	want := k.counted(out)
	if code != 0 || len(want) < 10 {
		t.Fatalf("without lampause: exit code %d\n%s\n%s", code, out, r.err.String())
	}
	t.Logf("without lampause: %d lines in %v", len(want), time.Since(began).Round(time.Second))

	began = time.Now()
	r = c.startCommand(limit, "/usr/bin/env", slices.Concat([]string{"-C", loss, "mpirun", "--ckpt-interval", interval.String()}, k.args, k.prog)...)
	k.disturb(r, len(want), interval, limit)
	code, out = r.wait()
	t.Logf("%d losses in %v\n%s", len(k.pods), time.Since(began).Round(time.Second), r.err.String())
	if got := k.counted(out); code != 0 || !slices.Equal(got, want) {
		t.Fatalf("exit code %d, %d lines of %d: %s", code, len(got), len(want), progtest.Difference(strings.Join(want, "\n"), strings.Join(got, "\n")))
	}
	inBoth(k.tidy)
	if d := cmp.Diff(filesBelow(t, calm), filesBelow(t, loss)); d != "" {
		t.Errorf("other files than undisturbed (-want +got):\n%s", d)
	}
}

// disturb spreads the losses over a run that prints so many lines, whatever the speed of
// the machine. Each comes at a random moment between two checkpoints.
func (k launchedCase) disturb(r *run, lines int, interval, limit time.Duration) {
	c := r.c
	id := c.running()
	for i, pod := range k.pods {
		c.awaitEpoch(id, c.job(id).Epoch)
		c.await(limit, "more output", func() bool {
			time.Sleep(interval / 10) // counting costs
			return r.ended() || len(k.counted(r.out.String())) >= lines*(i+1)/(len(k.pods)+4)
		})
		time.Sleep(rand.N(interval)) //nolint:gosec // no secret
		if r.ended() {
			c.t.Fatalf("the job ended before loss %d\n%s", i+1, r.err.String())
		}
		c.loseNode(id, pod)
	}
}

// counted returns the lines that count. One process prints them all.
func (k launchedCase) counted(out string) []string {
	lines := regexp.MustCompile(k.lines)
	return slices.DeleteFunc(strings.Split(out, "\n"), func(l string) bool { return !lines.MatchString(l) })
}
