package scripts

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/slurmtest"
)

const limit = 5 * time.Minute

// run is one job of a script, in a directory of its own.
type run struct {
	t          *testing.T
	c          *slurmtest.Cluster
	dir, holds string
	id         string
}

// result is what a job leaves.
type result struct {
	id       string
	status   string            // as Slurm reports it
	files    map[string]string // mode and contents, without messages and job ids
	messages string            // of lampause and Slurm
	faults   int               // that the job lasted for
}

// runScript submits a script by a command, injects its faults, and waits for its end.
func runScript(t *testing.T, c *slurmtest.Cluster, name string, s script, sbatch ...string) result {
	t.Helper()
	r := newRun(t, c, name)
	r.prepare(s)
	return r.play(s, sbatch...)
}

func newRun(t *testing.T, c *slurmtest.Cluster, name string) *run {
	return &run{t: t, c: c, dir: filepath.Join(c.Dir, name), holds: filepath.Join(c.Dir, name+"-holds")}
}

// play is runScript in a directory that is prepared.
func (r *run) play(s script, sbatch ...string) result {
	t, c, name := r.t, r.c, filepath.Base(r.dir)
	t.Helper()
	env, args := []string{"env", "--chdir=" + r.dir, "HOLDS=" + r.holds}, []string{"../job", "it's one", "two"}
	if s.spares > 0 {
		env = append(env, fmt.Sprint("LAM_BATCH_SPARES=", s.spares))
		args = slices.Insert(args, 0, fmt.Sprint("--nodes=", s.nodes+s.spares))
	}
	r.id = c.SubmitBy(append(env, sbatch...), "", args...)
	if s.task > 0 {
		r.id += fmt.Sprint("_", s.task)
	}
	var got result
	defer func() {
		if got.status == "" {
			t.Logf("%s did not end, and left:\n%s", name, r.collect().differences(result{}))
		}
	}()
	faults := r.suffer(s)
	if got = r.collect(); strings.Contains(s.text, "# sets aside") {
		maps.DeleteFunc(got.files, func(name, _ string) bool { return strings.Contains(name, ".lampause.aside-") })
	}
	progtest.WantNoRefusal(t, got.messages)
	job := c.Job(r.id)
	got.id, got.status, got.faults = r.id, job["JobState"]+" "+job["ExitCode"], faults
	return got
}

func (r *run) prepare(s script) {
	must(r.t, os.CopyFS(r.dir, os.DirFS("testdata/inputs")))
	must(r.t, filepath.WalkDir(r.dir, func(path string, _ fs.DirEntry, _ error) error {
		return os.Chown(path, r.c.Site.UID, r.c.Site.GID)
	}))
	must(r.t, os.WriteFile(filepath.Join(r.c.Dir, "job"), []byte(s.text), 0o644))
	must(r.t, os.Mkdir(r.holds, 0o755))
	for _, f := range s.faults {
		r.arm(f)
	}
}

// firstJob makes job ids longer than any number that the programs compute.
const firstJob = "FirstJobId=20000000"

var (
	jobID = regexp.MustCompile(`20000\d{3}`)
	// Slurm sends SIGCONT to all processes before it ends a run, and Open MPI's launcher reports that.
	message = regexp.MustCompile(`(?m)^(lam|srun|slurmstepd\S*): .*\n(  .*\n)*|^mpirun.openmpi: Forwarding signal 18 to job\n`)
)

// collect reads the job's directory.
func (r *run) collect() result {
	got := result{files: map[string]string{}}
	must(r.t, fs.WalkDir(os.DirFS(r.dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		var text []byte
		if d.Type().IsRegular() {
			text, err = os.ReadFile(filepath.Join(r.dir, path))
		}
		got.messages += strings.Join(message.FindAllString(string(text), -1), "")
		got.files[jobID.ReplaceAllString(path, "JOB")] = fmt.Sprintf("%v %s", info.Mode(), message.ReplaceAll(text, nil))
		if d.Name() == ".lam" {
			return fs.SkipDir
		}
		return err
	}))
	return got
}

// differences describes how a result differs from the wanted one; "" if it does not.
func (r result) differences(want result) string {
	var b strings.Builder
	if r.status != want.status {
		fmt.Fprintf(&b, "status %s, want %s\n", r.status, want.status)
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(r.files)), maps.Keys(want.files))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if r.files[name] != want.files[name] {
			fmt.Fprintf(&b, "%s: %.1500q, want %.1500q\n", name, r.files[name], want.files[name])
		}
	}
	if b.Len() > 0 {
		b.WriteString(r.messages)
	}
	return b.String()
}
