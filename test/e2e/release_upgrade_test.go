package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// upgradedJob is a job whose programs are replaced in place. With Open MPI, its images have the processes of lamd's keeper and ssh.
type upgradedJob struct {
	*stagedJob
	today   string // directory of this build's programs
	printed string
}

// vacateAndUpgrade stores a job with the programs of from, replaces them by today's, and boots again.
func vacateAndUpgrade(c *cluster, from string) *upgradedJob {
	j := &upgradedJob{today: c.bins}
	c = c.withPrograms(c.dir + "/bin")
	release.Install(c.t, from, c.bins)
	c.env = slices.DeleteFunc(c.env, func(v string) bool { return strings.Contains(v, "_if_include=") }) // 88cbb015 passes them on
	c.env = append(c.env, "PATH="+c.bins+":"+os.Getenv("PATH"), "OMPI_MCA_mpi_yield_when_idle=1")
	c.bootAgain(2, 1)
	j.stagedJob = c.newStaged()
	buildWithOpenMPI4(c.t, j.dir+"/stages", "testdata/stages.c")
	j.launch(c, []string{"/usr/bin/env", "mpirun.openmpi", "--oversubscribe", "--mca", "btl", "self,vader"}, "")
	j.upgrade()
	return j
}

func (j *upgradedJob) upgrade() {
	j.printed += j.vacate()
	j.replacePrograms()
	j.c.bootAgain(2, 1)
}

// replacePrograms halts the cluster, and installs today's programs.
func (j *upgradedJob) replacePrograms() {
	j.c.must("lam", "halt")
	release.Upgrade(j.c.t, j.today, j.c.bins)
}

// restart lets the job compute its second stage.
func (j *upgradedJob) restart(env ...string) {
	j.pass(0)
	j.run = j.c.startCommand(3*releaseWait, "/usr/bin/env", append(env, "lam", "restart", "--attach", j.id.String())...)
	j.awaitText("stage 1")
}

// refusal returns the part of a refused restart's message that a pattern captures.
func (j *upgradedJob) refusal(pattern string) string {
	r := j.c.startCommand(releaseWait, "lam", "restart", "--attach", j.id.String())
	code, _ := r.wait()
	advice := regexp.MustCompile(pattern).FindStringSubmatch(r.err.String())
	if code != job.ExitConflict || advice == nil || strings.Contains(r.err.String(), "--keep-changed") {
		j.c.t.Fatalf("without the old programs, exit code %d:\n%s", code, r.err.String())
	}
	return advice[1]
}

func (j *upgradedJob) finish() {
	j.pass(1, 2)
	j.wantUndisturbed(j.printed + j.endsResumed())
}

// TestUpgradeInPlace: the job recovers from the image that it had before the upgrade, and from a later one.
func TestUpgradeInPlace(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		j := vacateAndUpgrade(prepare(t, u), build().dir)
		j.restart()
		j.c.loseNode(j.id, 1)
		j.c.must("lam", "checkpoint", j.id.String())
		j.c.loseNode(j.id, 0)
		j.finish()
	})
}

// TestReleasedOpenMPIJob: these releases have kept no copy of lamd. The job asks for it, and needs it only once.
func TestReleasedOpenMPIJob(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, []release.Commit{release.Second, release.Third}, func(c *cluster, rel release.Commit) {
		old := rel.Programs(c.t)
		j := vacateAndUpgrade(c, old)
		j.restart(j.refusal(`export (\w+=)DIRECTORY`) + old)
		j.upgrade()
		j.wantUndisturbed(j.printed + j.restartOn(j.c))
	})
}

// TestReleasedOutputOutlivesARefusal: the job prints on while it is vacated. Those lines do not come again.
func TestReleasedOutputOutlivesARefusal(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, []release.Commit{release.Third}, func(today *cluster, rel release.Commit) {
		c, old := today.withPrograms(today.dir+"/bin"), rel.Programs(today.t)
		release.Install(c.t, old, c.bins)
		c.bootAgain(1, 0)
		const script = `i=0; while [ $((i += 1)) -le 5000 ]; do echo $i; [ -e open ] || sleep 0.01; done`
		r := c.start(releaseWait, "--launcher", "none", "-n", "1", "sh", "-c", script)
		r.awaitText("1\n")
		c.must("lam", "vacate", c.awaitNewestJob().String(), "--to", "stored")
		got := r.endsWith(job.ExitCheckpoint)
		c.must("lam", "halt")
		release.Install(c.t, today.bins, c.bins)
		c.bootAgain(1, 0)
		c.must("/bin/touch", "open")
		got += c.startCommand(releaseWait, "lam", "restart", "--attach", "stored").endsWith(job.ExitConflict)
		release.Install(c.t, old, c.dir+"/.cache/lam/programs")
		r = c.startCommand(releaseWait, "lam", "restart", "--attach", "stored")
		if got += r.endsWith(0); got != c.must("/bin/sh", "-c", script) || strings.Contains(r.err.String(), "no record") {
			c.t.Errorf("%d lines, want 5000:\n%s", strings.Count(got, "\n"), r.err.String())
		}
	})
}

// TestOldProgramIsBuiltAgain runs the command that the refusal prints.
func TestOldProgramIsBuiltAgain(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	forReleases(t, []release.Commit{release.Third}, func(c *cluster, rel release.Commit) {
		j := vacateAndUpgrade(c, rel.Programs(c.t))
		caches, err := exec.CommandContext(t.Context(), "sh", "-c", `for v in GOENV GOCACHE GOPATH; do echo "$v=$(go env $v)"; done`).Output()
		formattest.Must(c.t, err)
		cmd := exec.CommandContext(t.Context(), "sh", "-c", j.refusal(`(\./run rebuild \w+ \w+)`))
		cmd.Dir, cmd.Env = "../..", append(append(os.Environ(), strings.Fields(string(caches))...), "HOME="+c.dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			c.t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
		}
		j.restart()
		j.finish()
	})
}

// TestOldInstallationIsRemoved: the job resumes under programs at another path, and its ssh follows them, also on a
// node that rolls back to the old image.
func TestOldInstallationIsRemoved(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		c := prepare(t, u)
		old := c.withPrograms(c.dir + "/old")
		release.Upgrade(t, c.bins, old.bins)
		old.bootAgain(2, 1)
		s := old.newStaged()
		const script = `for n in 0 1 2; do
	ssh $(tail -n 1 $LAM_HOSTFILE | cut -d" " -f1) "echo stage $n; until [ -e $0/gates/$n ]; do sleep 0.2; done" || exit
done`
		s.run = old.start(releaseWait, "--launcher", "none", "-n", "2", "-ppn", "1", "--ckpt-interval", "1h", "sh", "-c", script, s.dir)
		s.awaitText("stage 0")
		s.id = old.awaitNewestJob()
		j := &upgradedJob{stagedJob: s, printed: s.vacate()}
		old.must("lam", "halt")
		formattest.Must(t, os.RemoveAll(old.bins))
		c.bootAgain(2, 1)
		j.c = c
		j.restart()
		c.loseNode(j.id, 1)
		j.pass(1, 2)
		if got := j.printed + j.endsWith(0); got != "stage 0\nstage 1\nstage 2\n" {
			t.Errorf("output:\n%s", got)
		}
	})
}
