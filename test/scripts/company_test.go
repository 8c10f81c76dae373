package scripts

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestCompany requeues a job that shares its directory with a twin, and with an owner who keeps working.
// Under plain sbatch, the two do the same at the same points of the job.
func TestCompany(t *testing.T) {
	tier.Site(t)
	progtest.NeedMPI(t)
	s := readScript(t, "testdata/company.job")
	c := slurmtest.StartSite(t, 8, "KillWait=60", "MinJobAge=3600", firstJob)
	install(t, c.Dir)
	story := func(name string, nodes int, compiler string) slurmtest.Story {
		return slurmtest.Story{Name: name, Nodes: 2*nodes + 1, Tell: func(t *testing.T, c *slurmtest.Cluster) {
			s := s
			s.nodes = nodes
			s.equalInCompany(t, c, compiler)
		}}
	}
	c.Beside(t, story("two-nodes", 2, "mpicc.mpich -DWITH_MPI"), story("one-node", 1, "gcc"))
}

func (s script) equalInCompany(t *testing.T, c *slurmtest.Cluster, compiler string) {
	// On different nodes, plain jobs can have the same process id.
	plain := newCompany(newRun(t, c, "plain"), s, compiler, "sbatch", slurmtest.On(c.Nodes[:s.nodes]))
	for _, f := range s.faults {
		plain.await(f)
		plain.whileItRuns(f)
		plain.whileItWaits(f)
		plain.disarm(f)
	}
	want := plain.finish()
	if want.status != "COMPLETED 0:0, twin COMPLETED 0:0" || want.files["results/mine.result"] == want.files["results/twin.result"] {
		t.Fatalf("the jobs fail without lampause:\n%s", want.differences(result{}))
	}

	protected := newCompany(newRun(t, c, "protected"), s, compiler, "lam", "sbatch")
	s.before, s.between = protected.whileItRuns, protected.whileItWaits
	faults := protected.suffer(s)
	if faults < len(s.faults) {
		t.Fatalf("the job has ended after %d faults:\n%s", faults, protected.collect().messages)
	}
	got := protected.finish()
	progtest.WantNoRefusal(t, got.messages)
	progtest.WantSettled(t, got.messages)
	if d := got.differences(want); d != "" {
		t.Fatal(d)
	}
	if n := len(resumed.FindAllString(got.messages, -1)); n < faults {
		t.Errorf("the job resumed %d times after %d faults:\n%s", n, faults, got.messages)
	}
}

// company is a job with its twin and its owner.
type company struct {
	*run
	twin     *run
	points   []fault // at which the twin has yet to wait
	compiler string
	builds   int
	seen     strings.Builder // by the owner
}

// newCompany makes a repository with the program, and submits both jobs.
func newCompany(r *run, s script, compiler string, sbatch ...string) *company {
	twin := *r
	co := &company{run: r, twin: &twin, compiler: compiler, points: []fault{{point: "twin_relax.2"}, {point: "twin_run.3"}}}
	s.faults = slices.Concat(s.faults, co.points)
	r.prepare(s)
	source, err := os.ReadFile("testdata/solve.c")
	must(r.t, err)
	must(r.t, os.WriteFile(filepath.Join(r.c.Dir, "solve.c"), source, 0o644))
	co.work("cp ../solve.c model.c; git init -q; git add model.c")
	co.improve()
	submit := func(name string) string {
		env := []string{"env", "--chdir=" + r.dir, "HOLDS=" + r.holds, "LAM_PID_SEED=" + name}
		return r.c.SubmitBy(append(env, sbatch...), "", fmt.Sprint("--nodes=", s.nodes), "--output=slurm-"+name+".out", "../job", name)
	}
	r.id = submit("mine") // it creates the directory that both use
	r.await(s.faults[0])
	twin.id = submit("twin")
	twin.await(co.points[0])
	twin.awaitOutput(co.points[0])
	return co
}

// awaitOutput waits until srun has written all that the program printed before a point, for the owner to read.
func (r *run) awaitOutput(f fault) {
	name, number, _ := strings.Cut(f.point, ".")
	point, err := strconv.Atoi(number)
	must(r.t, err)
	path := filepath.Join(filepath.Base(r.dir), "results", strings.Replace(name, "_", ".", 1))
	r.c.AwaitText(path, fmt.Sprintf("step %d:", 2*point), limit) // a point follows every second step
}

// work runs commands of the owner, and notes what they print.
func (co *company) work(commands string) {
	co.t.Helper()
	env := []string{"--chdir=" + co.dir}
	for _, role := range []string{"GIT_AUTHOR_", "GIT_COMMITTER_"} { // commits get the same names in both directories
		env = append(env, role+"NAME=owner", role+"EMAIL=owner@example.org", role+"DATE=2020-01-01T00:00:00Z")
	}
	out, err := co.c.Command("env", append(env, "bash", "-ec", "shopt -s nullglob; "+commands)...).CombinedOutput()
	if err != nil {
		co.t.Fatalf("%s: %v\n%s\n%s", commands, err, out, co.collect().messages)
	}
	co.seen.Write(out)
}

// improve changes what the program computes, rebuilds it and commits. The next git describe has to refresh the index.
func (co *company) improve() {
	co.builds++
	co.work(fmt.Sprintf(`sed -i 's/MODULUS = [0-9]*/MODULUS = %d/' model.c; %s -o model model.c
git commit -qam 'another modulus'; touch -d 2020-01-01 model.c`, 1000000+co.builds, co.compiler))
}

// tidy reads all results so far, and compresses some finished output.
func (co *company) tidy(finished string) {
	co.work("zcat -f results/{mine,twin}.* </dev/null; for f in " + finished + "; do gzip $f; done")
}

// whileItRuns is what the owner does while the job is at the point of a fault.
func (co *company) whileItRuns(f fault) {
	co.awaitOutput(f)
	co.improve()
	if strings.HasPrefix(f.point, "mine_run") {
		co.tidy("results/twin.relax")
	} else {
		co.tidy("results/run.*/dump.mine_relax.1")
	}
}

// whileItWaits is what the twin and the owner do after a fault.
func (co *company) whileItWaits(fault) {
	co.twin.disarm(co.points[0])
	co.points = co.points[1:]
	if len(co.points) > 0 {
		co.twin.await(co.points[0])
		co.twin.awaitOutput(co.points[0])
		co.tidy("results/run.*/dump.mine_relax.2")
	} else {
		co.c.Until(co.twin.id, limit, "over", ended)
		co.tidy("results/mine.relax results/twin.run")
	}
	co.improve()
}

// finish waits for the job, and returns what all three have left and seen.
func (co *company) finish() result {
	job, twin := co.c.Until(co.id, limit, "over", ended), co.c.Job(co.twin.id)
	co.work("git fsck; git log --oneline; git status --short --untracked-files=no; gunzip results/*.gz")
	got := co.collect()
	got.status = fmt.Sprintf("%s %s, twin %s %s", job["JobState"], job["ExitCode"], twin["JobState"], twin["ExitCode"])
	maps.DeleteFunc(got.files, func(name, _ string) bool {
		return strings.HasPrefix(name, ".git/") || name == "model" || name == "default.log" || strings.HasPrefix(name, ".lampause.aside-")
	})
	got.files["what the owner has seen"] = co.seen.String()
	return got
}
