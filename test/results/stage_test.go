package results

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/sitetest"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// gate is a command of the scripts. It waits until the story opens the gate that it names.
const gate = `#!/bin/sh
: >"$GATES/reached-$1"
until [ -e "$GATES/open-$1" ]; do sleep 0.1; done
`

// stage is a home directory with the job's directory project/run.
type stage struct {
	t     *testing.T
	root  string
	env   []string
	lam   string
	plain bool // jobs run without lampause, and are never interrupted
	job   *run
}

// run is one run of a job.
type run struct {
	*exec.Cmd
	done chan struct{}
}

func newStage(t *testing.T, programs, script string, plain bool) *stage {
	t.Helper()
	s := &stage{t: t, root: t.TempDir(), lam: programs + "/lam", plain: plain}
	for _, dir := range []string{"home/project/run", "gates", "local"} {
		formattest.Must(t, os.MkdirAll(filepath.Join(s.root, dir), 0o755))
	}
	formattest.Must(t, os.WriteFile(s.root+"/gates/gate", []byte(gate), 0o755))
	formattest.Must(t, os.WriteFile(s.root+"/home/project/run/job.sh", []byte(script), 0o644))
	s.env = sitetest.WithImitation(
		"HOME="+s.root+"/home", "GATES="+s.root+"/gates", "PATH="+s.root+"/gates:/usr/bin:/bin", "TOP="+s.root,
		"LAM_RUNTIME_DIR="+s.root+"/rt", "LAM_STATE_DIR="+s.root+"/st", "LAM_BATCH_INDEX=off",
	)
	return s
}

func (s *stage) command(argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = s.root+"/home/project/run", s.env
	return cmd
}

// work runs commands of the owner.
func (s *stage) work(commands string) {
	s.t.Helper()
	if out, err := s.command("/bin/bash", "-ec", commands).CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", commands, err, out)
	}
}

// launch starts the script with an argument, or resumes it.
func (s *stage) launch(name string) *run {
	argv := []string{"/bin/bash", "job.sh", name}
	if !s.plain {
		argv = slices.Concat(sitetest.Under(), []string{s.lam, "batch"}, argv)
	}
	r := &run{Cmd: s.command(argv...), done: make(chan struct{})}
	open := func(suffix string, flag int) *os.File {
		f, err := os.OpenFile(s.root+"/"+name+suffix, os.O_WRONLY|os.O_CREATE|flag, 0o644)
		formattest.Must(s.t, err)
		s.t.Cleanup(func() { _ = f.Close() })
		return f
	}
	r.Stdout, r.Stderr = open(".out", os.O_TRUNC), open(".err", os.O_APPEND)
	r.Cancel = func() error { killTree(r.Process.Pid); return nil }
	formattest.Must(s.t, r.Start())
	go func() {
		defer close(r.done)
		_ = r.Wait() // ProcessState has the status
	}()
	s.t.Cleanup(func() { <-r.done })
	return r
}

func killTree(pid int) {
	all := []int{pid}
	for i := 0; i < len(all); i++ {
		_ = unix.Kill(all[i], unix.SIGSTOP)
		lists, _ := filepath.Glob(procfs.Path(all[i], "task/*/children"))
		for _, list := range lists {
			text, _ := os.ReadFile(list)
			for word := range strings.FieldsSeq(string(text)) {
				child, _ := strconv.Atoi(word)
				all = append(all, child)
			}
		}
	}
	for _, pid := range all {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
	for _, pid := range all {
		for stat, err := procfs.ReadStat(pid); err == nil && stat.State != 'Z'; stat, err = procfs.ReadStat(pid) {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// resume starts the job unless it runs.
func (s *stage) resume() {
	if s.job == nil {
		s.job = s.launch("job")
	}
}

// reach waits until a job is at a gate.
func (s *stage) reach(gate string) {
	s.t.Helper()
	s.resume()
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if _, err := os.Stat(s.root + "/gates/reached-" + gate); err == nil {
			return
		}
		select {
		case <-s.job.done:
			s.t.Fatalf("the job has ended before gate %s:\n%s", gate, s.read("job.err"))
		default:
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("no job has reached gate %s:\n%s", gate, s.read("job.err"))
		}
	}
}

func (s *stage) open(gate string) {
	formattest.Must(s.t, os.WriteFile(s.root+"/gates/open-"+gate, nil, 0o644))
}

// stop is a time limit.
func (s *stage) stop() {
	s.t.Helper()
	if !s.plain {
		formattest.Must(s.t, s.job.Process.Signal(unix.SIGTERM))
		if code := s.end(); code != job.ExitCheckpoint {
			s.t.Fatalf("the time limit gave %d:\n%s", code, s.read("job.err"))
		}
	}
}

func (s *stage) crash() {
	if !s.plain {
		killTree(s.job.Process.Pid)
		s.end()
	}
}

func (s *stage) end() (code int) {
	s.t.Helper()
	select {
	case <-s.job.done:
	case <-time.After(2 * time.Minute):
		s.t.Fatalf("the job does not end:\n%s", s.read("job.err"))
	}
	code, s.job = s.job.ProcessState.ExitCode(), nil
	return code
}

func (s *stage) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.root, name))
	return string(bytes.TrimSpace(text))
}

// play takes the steps of a story, and returns the job's last exit status.
func (s *stage) play(steps []string) (code int) {
	s.t.Helper()
	for _, step := range steps {
		switch verb, rest, _ := strings.Cut(step, " "); verb {
		case "at":
			s.reach(rest)
		case "pass":
			s.resume()
			s.open(rest)
		case "stop":
			s.stop()
		case "crash":
			s.crash()
		case "checkpoint":
			if !s.plain {
				s.work(s.lam + " checkpoint no-job")
			}
		case "neighbour":
			s.launch("neighbour")
		case "site": // between two runs
			if !s.plain {
				s.work(rest)
			}
		case "$":
			s.work(rest)
		default:
			s.t.Fatalf("there is no step %q", step)
		}
	}
	s.resume()
	return s.end()
}
