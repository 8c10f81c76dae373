package workflows

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
)

const limit = 4 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

// recipe returns the first block of code below a heading of the manual.
func recipe(t *testing.T, heading string) string {
	t.Helper()
	m := regexp.MustCompile("(?ms)^#+ " + heading + "\n.*?^```\\w+\n(.*?)^```$").FindStringSubmatch(read(t, "../../docs/workflows.md"))
	if m == nil {
		t.Fatalf("the manual has no recipe %q", heading)
	}
	return m[1]
}

// withoutLam turns a recipe into what a user would write without lampause.
var withoutLam = strings.NewReplacer("lam sbatch", "sbatch", "lam batch ", "", `'eval "$(lam protect)"'`, "").Replace

// install puts lam and the program of the rules into dir.
func install(t *testing.T, dir string) {
	t.Helper()
	must(t, progtest.Programs(t.Context(), "../..", dir))
	must(t, os.WriteFile(dir+"/simulate", []byte(read(t, "testdata/simulate")), 0o755))
}

// run is one run of a workflow, in a directory of its own.
type run struct {
	t    *testing.T
	dir  string
	done chan struct{}
	err  error // of the tool, once done is closed
}

// start has a shell create dir and run a script there.
func start(t *testing.T, shell *exec.Cmd, dir, script string) *run {
	t.Helper()
	r := &run{t: t, dir: dir, done: make(chan struct{})}
	r.setPhase("first")
	shell.Args = append(shell.Args, "-ec", `mkdir "$0"; cd "$0"; export PHASE=$0.phase; exec >tool.log 2>&1`+"\n"+script, dir)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	must(t, shell.Start())
	go func() {
		defer close(r.done)
		r.err = shell.Wait()
	}()
	t.Cleanup(func() {
		<-r.done
		for _, pattern := range []string{"*.log", "*.out", "logs/*_log.*", ".snakemake/slurm_logs/*/*"} {
			for _, path := range r.glob(pattern) {
				t.Logf("%s:\n%s", path, read(t, path))
				progtest.WantNoRefusal(t, read(t, path))
			}
		}
	})
	return r
}

// writing returns the shell command that writes a file.
func writing(name, text string) string { return "cat >" + name + " <<'EOF'\n" + text + "EOF\n" }

func (r *run) glob(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(r.dir, pattern))
	must(r.t, err)
	return paths
}

func (r *run) setPhase(phase string) {
	must(r.t, os.Symlink(phase, r.dir+".next"))
	must(r.t, os.Rename(r.dir+".next", r.dir+".phase"))
}

func (r *run) ended() bool {
	select {
	case <-r.done:
		must(r.t, r.err)
		return true
	default:
		return false
	}
}

// await waits for a condition, unless the tool fails.
func (r *run) await(what string, holds func() bool) {
	r.t.Helper()
	for end := time.Now().Add(limit); !holds(); time.Sleep(200 * time.Millisecond) {
		if ended := r.ended(); time.Now().After(end) {
			r.t.Fatalf("waited %v for %s; the tool has ended: %v", limit, what, ended)
		}
	}
}

// awaitPrograms waits until the workflow's two programs have recorded the first phase.
func (r *run) awaitPrograms() {
	r.t.Helper()
	r.await("the programs", func() bool { return len(r.glob("*.waits")) == 2 })
}

func (r *run) result() string {
	r.t.Helper()
	r.await("the tool's end", r.ended)
	return read(r.t, r.dir+"/result")
}

func wantEqual(t *testing.T, got, want string) {
	t.Helper()
	if got != want || !strings.Contains(got, "first") || !strings.Contains(got, "second") {
		t.Errorf("result:\n%s\nwant both phases, as without lampause:\n%s", got, want)
	}
}
