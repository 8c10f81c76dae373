package workflows

import (
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

// snakemake installs Debian's Snakemake, and returns the shell commands that set it up with a Snakefile.
// It gets only the modules that it imports here: with those for cloud storage it takes 700 MB.
func snakemake(t *testing.T, snakefile string) string {
	t.Helper()
	if _, err := exec.LookPath("/usr/bin/python3.11"); err != nil {
		t.Skip("Debian 12's Snakemake needs its Python: apt-get install python3.11")
	}
	packages := []string{"snakemake"}
	for module := range strings.FieldsSeq(`appdirs certifi chardet charset-normalizer configargparse connection-pool datrie
		decorator humanfriendly idna pkg-resources psutil pulp requests retry six smart-open stopit tabulate throttler
		toposort urllib3 wrapt yaml`) {
		packages = append(packages, "python3-"+module)
	}
	// With CI=true it polls every second instead of every ten.
	return fmt.Sprintf("export PATH=%[1]s/usr/bin:$PATH PYTHONPATH=%[1]s/usr/lib/python3/dist-packages PYTHONDONTWRITEBYTECODE=1 CI=true\n",
		software.Debian12.Unpack(t, packages...)) + writing("Snakefile", snakefile)
}

func TestSnakemake(t *testing.T) {
	tier.Site(t)
	setup := snakemake(t, read(t, "testdata/Snakefile"))
	crossLimit(t,
		workflow{"cluster", 2, setup + recipe(t, "A job for each rule")},
		workflow{"executor", 2, setup + strings.TrimSpace(recipe(t, "With the Slurm executor")) + " --max-status-checks-per-second 1"},
		workflow{"whole", 1, setup + recipe(t, "The whole workflow in one job")},
	)
}

// TestSnakemakeHeadJob has Snakemake itself cross a time limit. The jobs that it has submitted end while it is queued.
func TestSnakemakeHeadJob(t *testing.T) {
	tier.Site(t)
	status, _, _ := strings.Cut(recipe(t, "A job for each rule"), "snakemake --jobs")
	w := workflow{"head", 3, snakemake(t, read(t, "testdata/Snakefile")) + status + recipe(t, "Snakemake in a job of its own")}
	c := slurmtest.StartSite(t, w.nodes, "KillWait=60")
	install(t, c.Dir)
	c.Beside(t, slurmtest.Story{Name: w.name, Nodes: w.nodes, Tell: func(t *testing.T, c *slurmtest.Cluster) {
		defer w.reserve(t, c)()
		want := w.play(t, c, "plain", withoutLam(w.script), func(*run, []string) {})
		got := w.play(t, c, "protected", w.script, func(r *run, ids []string) {
			if slices.Sort(ids); len(ids) != 3 {
				t.Fatalf("jobs %v, want the head and two of its own", ids)
			}
			head := ids[0]
			node := "NodeName=" + c.Job(head)["NodeList"]
			c.Control("update", node, "State=DRAIN", "Reason=test") // the next run gets another node
			c.Control("update", "JobId="+head, "TimeLimit=1")
			c.Until(head, limit, "requeued", func(job map[string]string) bool { return job["Restarts"] == "1" && job["JobState"] == "PENDING" })
			c.Control("uhold", head)
			r.setPhase("second")
			for _, id := range ids[1:] {
				c.Await(id, limit, "COMPLETED")
			}
			c.Control("update", "JobId="+head, "TimeLimit=1440")
			c.Control("release", head)
			job := c.Await(head, limit, "COMPLETED", "FAILED")
			c.Control("update", node, "State=UNDRAIN")
			if log := read(t, job["StdOut"]); job["ExitCode"] != "0:0" || !strings.Contains(log, "from checkpoint") || strings.Count(log, "Submitted job") != 2 {
				t.Fatalf("the head job has ended with %s; want 0:0 after a resume, and each rule submitted once", job["ExitCode"])
			}
		})
		wantEqual(t, got, want)
	}})
}

// TestSnakemakeRetries stops the first attempts with SIGTERM. Snakemake removes their output, and tries again.
func TestSnakemakeRetries(t *testing.T) {
	tier.Site(t)
	dir := t.TempDir()
	install(t, dir)
	rules, _, _ := strings.Cut(read(t, "testdata/Snakefile"), "rule simulate:")
	// A shell function notes the pid of each lam.
	rules += `shell.prefix('lam() {{ "$HOME/lam" "$@" & echo $! >>../pids; wait $!; }}; ')` + "\n" + recipe(t, "Retries")
	script := fmt.Sprintf("export HOME=%[1]s PATH=%[1]s:$PATH\n%ssnakemake --cores 2 --retries 1", dir, snakemake(t, rules))

	plain := start(t, exec.CommandContext(t.Context(), "sh"), dir+"/plain", withoutLam(script))
	plain.awaitPrograms()
	plain.setPhase("second")

	r := start(t, exec.CommandContext(t.Context(), "sh"), dir+"/protected", script)
	r.awaitPrograms()
	attempts := func() []string { return strings.Fields(read(t, dir+"/pids")) }
	for _, word := range attempts() {
		pid, err := strconv.Atoi(word)
		must(t, err)
		must(t, syscall.Kill(pid, syscall.SIGTERM))
	}
	r.await("the retries", func() bool { return len(attempts()) == 4 })
	r.setPhase("second")
	wantEqual(t, r.result(), plain.result())
	if n := strings.Count(read(t, r.dir+"/tool.log"), "Trying to restart"); n != 2 {
		t.Errorf("Snakemake's log has %d retries, want 2", n)
	}
}
