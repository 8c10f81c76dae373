package podengine

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/progtest"
)

// alone is a pod in which nothing was left behind. Nothing is started in it.
type alone struct{ Processes }

func (alone) InitPID() int { return os.Getpid() }

func (alone) Strays() ([]int, error) { return nil, nil }

func noCallbacks() *callbacks.Programs {
	return callbacks.New(callbacks.Config{Processes: func() (map[int]string, error) { return map[int]string{}, nil }})
}

// A rank that adds up what it reads has the sum of the epoch again after a rollback. A checkpoint
// during which its program is upgraded may be tried again.
func TestRollback(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		in, send, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		read, out, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		shell := filepath.Join(t.TempDir(), "sh")
		install := func() {
			t.Helper()
			if out, err := exec.CommandContext(t.Context(), "cp", "--remove-destination", "/bin/sh", shell).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		install()
		rank := exec.CommandContext(t.Context(), shell, "-c", "while read n; do sum=$((sum+n)); echo $sum; done")
		rank.Stdin, rank.Stdout, rank.Stderr = in, out, out
		if err := rank.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = rank.Wait() }() // it ends with its input
		defer func() { _ = send.Close() }()
		h := podapi.Header{Job: 7, Incarnation: 1}
		e, err := New(Config{
			Pod: podapi.PodSpec{
				Header: h, Spec: job.Spec{Files: "truncate"}, Placement: job.PodPlacement{Ranks: []job.Rank{0}}, ImageDir: t.TempDir(),
			},
			Ranks: func() []Rank {
				return []Rank{{PID: rank.Process.Pid, Inner: rank.Process.Pid, Given: map[string]*os.File{"stdin": in, "stdout": out}}}
			},
			Streams: socket.NewTree(nil, zerolog.Nop()), Processes: alone{}, Journal: &undo.Driver{}, Callbacks: noCallbacks(), Log: zerolog.New(zerolog.NewTestWriter(t)),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := e.Close(); err != nil {
				t.Error(err)
			}
		}()
		sums := bufio.NewScanner(read)
		add := func(n int, want string) {
			t.Helper()
			if _, err := fmt.Fprintln(send, n); err != nil {
				t.Fatal(err)
			}
			if !sums.Scan() || sums.Text() != want {
				t.Fatalf("after %d: the sum is %q, want %q", n, sums.Text(), want)
			}
		}
		do := func(op func(context.Context) (podapi.PhaseReply, error)) {
			t.Helper()
			if _, err := op(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		capture := func(epoch job.Epoch) {
			t.Helper()
			if _, ends, err := e.Freeze(t.Context(), podapi.PhaseRequest{Epoch: epoch}); err != nil || len(ends) != 0 {
				t.Fatalf("%v, ends of connections: %v", err, ends)
			}
			do(func(ctx context.Context) (podapi.PhaseReply, error) { return e.CaptureSend(ctx, 0) })
			do(func(ctx context.Context) (podapi.PhaseReply, error) {
				reply, _, err := e.CaptureRecv(ctx)
				return reply, err
			})
			do(func(ctx context.Context) (podapi.PhaseReply, error) { return e.Resume(ctx, nil) })
		}
		contents := Contents{Extra: []byte("{}"), Accept: func([]byte) error { return nil }}
		add(1, "1")
		capture(1)
		if w, err := e.Write(t.Context(), podapi.PhaseRequest{Epoch: 1}, contents); err != nil || len(w.Files) == 0 {
			t.Fatalf("image: %+v %v", w, err)
		}
		if err := e.Session().Commit(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		add(2, "3")
		do(e.Stop)
		h.Incarnation++
		do(func(ctx context.Context) (podapi.PhaseReply, error) {
			return e.Rollback(ctx, podapi.PhaseRequest{Header: h, Epoch: 1})
		})
		do(func(ctx context.Context) (podapi.PhaseReply, error) { return e.Release(ctx, false) })
		add(5, "6")
		capture(2)
		install()
		if _, err := e.Write(t.Context(), podapi.PhaseRequest{Epoch: 2}, contents); !errors.Is(err, podapi.ErrRetry) {
			t.Errorf("after an upgrade: %v, want one that may be tried again", err)
		}
	})
}

// What outlives the last rank belongs to no epoch: a checkpoint is refused by its name.
func TestStraysAreRefused(t *testing.T) {
	e := &Engine{cfg: Config{Processes: left{pid: os.Getpid()}, Ranks: func() []Rank { return []Rank{{}} }}}
	if err := e.refuseStrays(); err == nil {
		t.Error("a checkpoint would miss a process")
	}
}

// left is a pod in which a process was left behind.
type left struct {
	Processes
	pid int
}

func (l left) Strays() ([]int, error) { return []int{l.pid}, nil }

// A supervisor is killed in a checkpoint. Its ranks ran until pod-init had died too, even if their lease had
// stopped them: the calls of a checkpoint take that signal.
func TestFrozenRanksDieWithTheirSupervisor(t *testing.T) {
	const rankEnv = "LAM_TEST_RANK"
	progtest.InNamespace(t, func(t *testing.T) {
		if pid, err := strconv.Atoi(os.Getenv(rankEnv)); err == nil {
			dieInACheckpoint(t, pid)
		}
		in, send, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		rank := exec.CommandContext(t.Context(), "sh", "-c", "echo; read line")
		rank.Stdin = in
		out, err := rank.StdoutPipe()
		if err = errors.Join(err, rank.Start()); err != nil {
			t.Fatal(err)
		}
		_, _ = out.Read(make([]byte, 1)) // the shell has started
		supervisor := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$")
		supervisor.Stdin, supervisor.Dir = in, t.TempDir()
		supervisor.Env = append(os.Environ(), fmt.Sprint(rankEnv, "=", rank.Process.Pid))
		if said, err := supervisor.CombinedOutput(); supervisor.ProcessState.ExitCode() != -1 {
			t.Errorf("supervisor: %v: %s", err, said)
		}
		_ = send.Close() // a rank that runs ends by itself now
		if err := rank.Wait(); rank.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
			t.Errorf("the rank ran on: %v", err)
		}
	})
}

func dieInACheckpoint(t *testing.T, pid int) {
	out, err := os.OpenFile(fmt.Sprintf("/proc/%d/fd/1", pid), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	e, err := New(Config{
		Pod: podapi.PodSpec{Header: podapi.Header{Job: 7, Incarnation: 1}, Placement: job.PodPlacement{Ranks: []job.Rank{0}}, ImageDir: "."},
		Ranks: func() []Rank {
			return []Rank{{PID: pid, Inner: pid, Given: map[string]*os.File{"stdin": os.Stdin, "stdout": out}}}
		},
		Processes: alone{}, Journal: &undo.Driver{}, Callbacks: noCallbacks(),
	})
	if err == nil {
		_, _, err = e.Freeze(t.Context(), podapi.PhaseRequest{Epoch: 1})
	}
	if err == nil {
		_, err = e.CaptureSend(t.Context(), 0)
	}
	if err == nil {
		err = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	t.Fatal(err)
}
