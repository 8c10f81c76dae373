package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/tier"
)

// gatedWriter keeps log open, and opens result for update between two gates in the directory $0.
const gatedWriter = `exec 3>log; echo one >&3; echo at a; until [ -e $0/a ]; do sleep 0.05; done
echo -n >result; exec 4<>result; echo old >&4; echo at b; until [ -e $0/b ]; do sleep 0.05; done; echo two >&3`

// stoppedJob is a gatedWriter that a command stops after it has written its result.
type stoppedJob struct {
	*cluster
	work string
}

func newStoppedJob(c *cluster) *stoppedJob {
	s := &stoppedJob{cluster: c, work: filepath.Join(c.dir, "own", "work")}
	if err := errors.Join(os.MkdirAll(s.work, 0o777), os.Chmod(s.work, 0o777), os.Chmod(filepath.Dir(s.work), 0o777)); err != nil {
		c.t.Fatal(err)
	}
	return s
}

func (s *stoppedJob) begin(args ...string) *run {
	cmd := s.command(2*time.Minute, "lam", args...)
	cmd.Dir = s.work
	return s.follow(cmd)
}

// lam runs a command, checks its exit status and that it says all the texts, and returns its output.
func (s *stoppedJob) lam(want int, args []string, texts ...string) string {
	s.t.Helper()
	cmd := s.command(time.Minute, "lam", args...)
	cmd.Dir = s.work
	out, err := cmd.CombinedOutput()
	s.sessions.finished(cmd)
	if cmd.ProcessState.ExitCode() != want || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(string(out), text) }) {
		s.t.Fatalf("lam %q: %v, want status %d and %q:\n%s", args, err, want, texts, out)
	}
	return string(out)
}

func (s *stoppedJob) with(args ...string) []string {
	return slices.Concat(args, []string{"sh", "-c", gatedWriter, s.dir})
}

func (s *stoppedJob) reach(r *run, gate string) {
	s.t.Helper()
	s.await(time.Minute, "gate "+gate, func() bool { return strings.Contains(r.out.String(), "at "+gate) })
}

func (s *stoppedJob) put(dir, name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
}

func (s *stoppedJob) has(name, want string) {
	s.t.Helper()
	if got, err := os.ReadFile(filepath.Join(s.work, name)); err != nil || string(got) != want {
		s.t.Errorf("%s: %q, %v; want %q", name, got, err, want)
	}
}

// refused changes the result, and checks that a restart leaves it alone, however often it is tried.
func (s *stoppedJob) refused(restart ...string) {
	s.t.Helper()
	s.put(s.work, "result", "newer result\n")
	s.put(s.dir, "b", "")
	for range 2 {
		s.lam(job.ExitConflict, restart, "/result was changed", "--keep-changed", "--set-aside-changed", "afresh")
		s.has("result", "newer result\n")
		s.has("log", "one\n")
	}
}

// bothSurvive checks that the job has its undisturbed files, and gets the newer result back.
func (s *stoppedJob) bothSurvive(of string) {
	s.t.Helper()
	s.has("result", "old\n")
	s.has("log", "one\ntwo\n")
	s.lam(0, []string{"aside"}, "/result")
	s.lam(0, []string{"aside", "restore", of, "result", "--to", "newer"})
	s.has("newer", "newer result\n")
	s.lam(0, []string{"aside", "list", of, "-o", "json"}, "[]")
}

func TestRestartRefusesChangedFiles(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		s := newStoppedJob(boot(t, u, 1, 0))
		r := s.begin(s.with("run", "-n", "1")...)
		s.put(s.dir, "a", "")
		s.reach(r, "b")
		s.await(time.Minute, "vacate", func() bool { return s.command(time.Minute, "lam", "vacate", "1").Run() == nil })
		r.wait()
		s.refused("restart", "1")
		s.lam(0, []string{"restart", "1", "--set-aside-changed", "--attach"})
		s.lam(0, []string{"job", "1"}, "Set aside", "/result")
		s.lam(0, []string{"job", "1", "-o", "json"}, `"set_aside"`, `"state"`)
		s.bothSurvive("1")
	})
}

func TestBatchRefusesChangedFiles(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	for choice, result := range map[string]string{
		"--set-aside-changed": "old\n", "--start-afresh": "old\n", "--keep-changed": "newer result\n", "--files-exempt=res*": "newer result\n",
	} {
		t.Run(strings.Split(choice, "-")[2], func(t *testing.T) {
			asOneUser(t, func(t *testing.T, u user) {
				s := newStoppedJob(prepare(t, u))
				r := s.begin(s.with("batch")...)
				s.put(s.dir, "a", "")
				s.reach(r, "b")
				if err := r.cmd.Process.Signal(syscall.SIGTERM); err != nil {
					t.Fatal(err)
				}
				if code, out := r.wait(); code != job.ExitCheckpoint {
					t.Fatalf("exit status %d:\n%s", code, out)
				}
				s.refused(s.with("batch")...)
				if out := s.lam(0, s.with("batch", choice)); strings.Contains(out, "goes on from") == (choice == "--start-afresh") {
					t.Errorf("resumed from the wrong point:\n%s", out)
				}
				s.has("result", result)
				s.has("log", "one\ntwo\n")
				if choice == "--set-aside-changed" {
					s.lam(0, []string{"job"}, "Set aside", "/result")
					s.bothSurvive(".")
				}
			})
		})
	}
}

func TestProcRefusesChangedFiles(t *testing.T) {
	tier.Cluster(t)
	t.Parallel()
	asOneUser(t, func(t *testing.T, u user) {
		s := newStoppedJob(prepare(t, u))
		r := s.begin(s.with("proc", "run", "--pid-file", "pid")...)
		s.reach(r, "a")
		pid := 0
		s.await(time.Minute, "the pid", func() bool {
			text, _ := os.ReadFile(filepath.Join(s.work, "pid"))
			pid, _ = strconv.Atoi(strings.TrimSpace(string(text)))
			return pid > 0
		})
		s.lam(0, []string{"proc", "checkpoint", "--pid", strconv.Itoa(pid), "--out", "ckpt"})
		s.put(s.dir, "a", "")
		s.reach(r, "b")
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		r.wait()
		s.refused("proc", "restart", "ckpt")
		s.lam(0, []string{"proc", "restart", "--set-aside-changed", "ckpt"})
		s.bothSurvive(".")
	})
}
