package carry_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// TestJobOfARelease resumes what the lam batch of a release left in mid-job. The first release has
// no lam batch.
func TestJobOfARelease(t *testing.T) {
	tier.Engine(t)
	for _, commit := range release.Since(release.Second) {
		t.Run(string(commit), func(t *testing.T) { resumeJobsOf(t, commit) })
	}
}

func resumeJobsOf(t *testing.T, commit release.Commit) {
	old := filepath.Join(commit.Programs(t), "lam")
	now, program := gatedPrograms(t, commit.Source(t))
	users := map[string]*syscall.Credential{"caller": nil}
	if os.Geteuid() == 0 {
		users["nobody"] = &syscall.Credential{Uid: 65534, Gid: 65534}
	}
	for user, cred := range users {
		for name, c := range map[string]struct {
			signal syscall.Signal
			output int
		}{
			"stopped": {syscall.SIGTERM, os.O_TRUNC},
			"killed":  {syscall.SIGKILL, os.O_APPEND},
		} {
			t.Run(user+"/"+name, func(t *testing.T) {
				j := newGatedJob(t, program, cred, c.output)
				j.interrupt(old, c.signal)
				j.lacksPages = commit.MayLackPages()
				j.resume(now)
			})
		}
	}
}

// TestJobOfANewerRelease: lam batch refuses a newer ledger or journal, and changes nothing.
func TestJobOfANewerRelease(t *testing.T) {
	tier.Engine(t)
	lam, program := gatedPrograms(t, "../../..")
	j := newGatedJob(t, program, nil, os.O_APPEND)
	j.interrupt(lam, syscall.SIGKILL)
	aside := j.top + "/aside"
	for _, pattern := range []string{"work/.lam/*/calls.json", "work/.lam/*/*/step.json", ".lampause-*/version"} {
		path := j.only(pattern)
		formattest.Must(t, os.Rename(path, aside))
		name := path
		if filepath.Base(path) == "version" {
			formattest.Must(t, os.Symlink("99", path))
			name = filepath.Dir(path)
		} else {
			formattest.Write(t, path, `{"steps":1,"runs":1,"version":99}`)
		}
		before := progtest.Tree(t, j.top)
		err := <-j.start(lam, "batch")
		formattest.Names(t, err, name)
		if code := j.cmd.ProcessState.ExitCode(); code == job.ExitCheckpoint {
			t.Errorf("%s: exit status %d asks for another run", pattern, code)
		}
		if after := progtest.Tree(t, j.top); after != before {
			t.Fatalf("%s: changed:%s", pattern, progtest.Difference(before, after))
		}
		formattest.Must(t, os.Rename(aside, path))
	}
	j.resume(lam)
}

// publicDir returns a temporary directory that every user can enter.
func publicDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	formattest.Must(t, os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755))
	return dir
}

// gatedPrograms returns this build's lam, and testdata/gated.c with the lampause.h of a source tree.
func gatedPrograms(t *testing.T, source string) (lam, program string) {
	t.Helper()
	dir := publicDir(t)
	built, err := os.ReadFile(progtest.Build(t, "testdata/gated.c", "-I"+source+"/include"))
	formattest.Must(t, err, os.WriteFile(dir+"/gated", built, 0o755), progtest.Programs(t.Context(), "../../..", dir))
	return dir + "/lam", dir + "/gated"
}

// gatedJob is a batch job that runs testdata/gated.c in top/work, with its output in top/out.
type gatedJob struct {
	t            *testing.T
	program, top string
	user         *syscall.Credential
	output       int // how each run opens the output: os.O_TRUNC or os.O_APPEND

	cmd    *exec.Cmd // the latest run
	stderr strings.Builder

	lacksPages bool // as release.Commit.MayLackPages
}

func newGatedJob(t *testing.T, program string, user *syscall.Credential, output int) *gatedJob {
	t.Helper()
	j := &gatedJob{t: t, program: program, top: publicDir(t), user: user, output: output}
	formattest.Must(t, os.Mkdir(j.top+"/work", 0o755), os.WriteFile(j.top+"/out", nil, 0o600))
	if user != nil {
		for _, path := range []string{j.top, j.top + "/work", j.top + "/out"} {
			formattest.Must(t, os.Chown(path, int(user.Uid), int(user.Gid)))
		}
	}
	return j
}

// start begins a run: a script that calls the program under a launcher, or none. The channel gets
// the script's result once the launcher, which shares its standard error, has ended too.
func (j *gatedJob) start(launcher ...string) <-chan error {
	j.t.Helper()
	out, err := os.OpenFile(j.top+"/out", os.O_WRONLY|j.output, 0)
	formattest.Must(j.t, err)
	defer out.Close()
	ctx, cancel := context.WithTimeout(j.t.Context(), limit)
	argv := slices.Concat([]string{"-c", `"$@"; exit $?`, "script"}, launcher, []string{j.program, j.top})
	cmd := exec.CommandContext(ctx, "/bin/sh", argv...)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	j.cmd = cmd
	j.stderr.Reset()
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = j.top+"/work", out, &j.stderr, limit
	cmd.Env = []string{"PATH=/usr/bin:/bin", "PBS_JOBID=7", "HOME=" + j.top, "TMPDIR=" + j.top}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: j.user}
	j.t.Cleanup(cancel)
	formattest.Must(j.t, cmd.Start())
	done := make(chan error, 1)
	j.t.Cleanup(func() { <-done }) //nolint:errcheck // only waits for the end
	go func() {
		defer close(done)
		if err := cmd.Wait(); err != nil {
			done <- fmt.Errorf("%s: %w\n%s", cmd, err, &j.stderr)
		}
	}()
	return done
}

func (j *gatedJob) glob(pattern string) []string {
	j.t.Helper()
	paths, err := filepath.Glob(filepath.Join(j.top, pattern))
	formattest.Must(j.t, err)
	return paths
}

func (j *gatedJob) only(pattern string) string {
	j.t.Helper()
	paths := j.glob(pattern)
	if len(paths) != 1 {
		j.t.Fatalf("%s: %q, want one", pattern, paths)
	}
	return paths[0]
}

// await waits until the run has made a file.
func (j *gatedJob) await(run <-chan error, pattern string) {
	j.t.Helper()
	for len(j.glob(pattern)) == 0 {
		select {
		case err := <-run:
			j.t.Fatalf("the run ended without %s: %v", pattern, err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (j *gatedJob) open(gate string) { formattest.Write(j.t, j.top+"/open."+gate, "") }

// interrupt runs the job, and signals it once the program has changed files after a checkpoint.
func (j *gatedJob) interrupt(lam string, signal syscall.Signal) {
	j.t.Helper()
	const committed = "work/.lam/*/*/*/COMMITTED"
	run := j.start(lam, "batch")
	j.await(run, committed)
	j.open("1")
	j.await(run, "reached.2")
	time.Sleep(400 * time.Millisecond) // lam records who has written the output every 10 ms
	formattest.Must(j.t, syscall.Kill(-j.cmd.Process.Pid, signal))
	err := <-run
	if signal == syscall.SIGKILL {
		j.only(committed) // no later checkpoint: only the journal can undo phase 2
	} else if len(j.glob(committed)) != 2 {
		j.t.Fatalf("not checkpointed: %v", err)
	}
	j.only(".lampause-*")
	for end := time.Now().Add(limit); j.programRuns(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			j.t.Fatal("the program outlives lam")
		}
	}
	j.open("2")
}

func (j *gatedJob) programRuns() bool {
	links, err := filepath.Glob("/proc/[0-9]*/exe")
	formattest.Must(j.t, err)
	return slices.ContainsFunc(links, func(link string) bool {
		exe, err := os.Readlink(link)
		return err == nil && exe == j.program
	})
}

// resume runs the job to its end, and compares it with a run without lam.
func (j *gatedJob) resume(lam string) {
	t := j.t
	t.Helper()
	err := <-j.start(lam, "batch")
	said := j.stderr.String()
	if (err != nil) != j.lacksPages || j.lacksPages && !progtest.HasOnlyFinding(said, release.LackOfPages) {
		t.Fatalf("%v\n%s", err, said)
	}
	if progtest.WantSettled(t, said); !strings.Contains(said, "run 2, on") || !strings.Contains(said, "goes on from checkpoint") {
		t.Errorf("not resumed as the second run:\n%s", said)
	}
	if left := j.glob(".lampause-*"); len(left) > 0 {
		t.Errorf("journals are left: %q", left)
	}
	plain := newGatedJob(t, j.program, j.user, j.output)
	plain.open("1")
	plain.open("2")
	formattest.Must(t, <-plain.start(), os.RemoveAll(j.top+"/work/.lam"))
	output, err := os.ReadFile(plain.top + "/out")
	formattest.Must(t, err)
	wantOutput(t, j.top+"/out", string(output))
	if want, got := progtest.Tree(t, plain.top+"/work"), progtest.Tree(t, j.top+"/work"); got != want {
		t.Errorf("files differ:%s\n%s", progtest.Difference(want, got), said)
	}
}
