package workflows

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/internal/check/software"
	"github.com/lampause/lampause/internal/check/tier"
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
