package proctool

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/solo"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/migrate"
	"github.com/lampause/lampause/process/wishes"
	"github.com/lampause/lampause/test/tier"
)

// licences is a server outside of the program, which says what it hears.
func licences(t *testing.T) (port string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // closed by the test
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				_, _ = io.Copy(c, c) // until the program closes it
				_ = c.Close()
			})
		}
	})
	t.Cleanup(func() { _ = l.Close(); serving.Wait() })
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}

// TestLicence: a connection to the outside is no obstacle when the program gives it back
// before each checkpoint. Without being asked it is refused as any other.
func TestLicence(t *testing.T) {
	port := licences(t)
	argv := []string{"run", build(t, "licence"), port}
	plain := newWorld(t)
	plain.open()
	plain.start(argv...).wantEnd(0)
	for _, way := range []string{"goes on", "stop", "restart", "rollback"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.file = true
			l := w.start(argv...)
			w.until("step 1 ")
			args := []string{"checkpoint", "--pid", pidArg(l), "--out", "ckpt"}
			if out, code := w.tryLam(append(args, "--patience", "0")...); code != 70 || !strings.Contains(out, "127.0.0.1:"+port) {
				t.Errorf("not refused: exit code %d: %s", code, out)
			}
			for _, at := range []string{"step 3 ", "step 6 "} {
				w.until(at)
				var c Checkpoint
				switch way {
				case "goes on":
					w.lam(&c, args...)
				case "stop":
					w.lam(&c, append(args, "--stop")...)
					if err := unix.Kill(l.pid, unix.SIGCONT); err != nil {
						t.Fatal(err)
					}
				case "restart":
					w.lam(&c, append(args, "--kill")...)
					l.wantEnd(128 + int(unix.SIGKILL))
					l = w.start("restart", "ckpt")
					args[2] = pidArg(l)
				case "rollback":
					w.lam(&c, args...)
					w.until("step 9 ")
					var r Rollback
					w.lam(&r, "rollback", "--pid", pidArg(l), fmt.Sprintf("ckpt@%d", c.Epoch))
				}
			}
			w.open()
			l.wantEnd(0)
			if got, want := w.text(), plain.text(); got != want {
				t.Errorf("output differs:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

// TestPythonTakesPart: lampause.py works in a program with threads of its own, in all ways.
func TestPythonTakesPart(t *testing.T) {
	tier.Engine(t)
	const python = "/usr/bin/python3"
	if err := exec.CommandContext(t.Context(), python, "-c", "import numpy").Run(); err != nil {
		t.Skipf("%s with numpy is not installed: %v", python, err)
	}
	module, err := filepath.Abs("../../../include")
	if err != nil {
		t.Fatal(err)
	}
	script, err := filepath.Abs("testdata/takespart.py")
	if err != nil {
		t.Fatal(err)
	}
	argv := []string{"run", python, "-B", script, module}
	plain := newWorld(t)
	plain.open()
	plain.start(argv...).wantEnd(0)
	w := newWorld(t)
	w.file = true
	l := w.start(argv...)
	for _, at := range []string{"step 1 ", "step 4 "} {
		w.until(at)
		var c Checkpoint
		w.lam(&c, "checkpoint", "--kill", "--pid", pidArg(l), "--out", "ckpt")
		l.wantEnd(128 + int(unix.SIGKILL))
		l = w.start("restart", "ckpt")
	}
	w.until("step 8 ")
	var r Rollback
	w.lam(&r, "rollback", "--pid", pidArg(l), "ckpt")
	w.open()
	l.wantEnd(0)
	if got, want := w.text(), plain.text(); got != want {
		t.Errorf("output differs:\n%s\nwant:\n%s", got, want)
	}
}

// TestUnkeptIsNotStored: an image lacks what need not be kept, and what callbacks fill
// again only when they were asked.
func TestUnkeptIsNotStored(t *testing.T) {
	size := func(around, patience string) int64 {
		w := newWorld(t)
		l := w.start("run", "env", "LAMPAUSE="+around, build(t, "takespart"))
		w.until("step 11 ")
		var c Checkpoint
		w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt", "--patience", patience)
		w.open()
		l.wantEnd(0)
		return c.Bytes
	}
	const least = 1<<20 - 1<<16 // each of the two takes 1 MiB; other memory differs a little
	all, unasked, asked := size("", "10s"), size("1", "0"), size("1", "10s")
	if all-unasked < least || unasked-asked < least {
		t.Errorf("%d bytes with all memory, %d without asking, %d else", all, unasked, asked)
	}
}

// TestHangs: a checkpoint that a program is not ready for is given up, and says why.
func TestHangs(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", build(t, "deaf"))
	w.until("step 1 ")
	out, code := w.tryLam("checkpoint", "--pid", pidArg(l), "--out", "ckpt", "--patience", "100ms")
	if code != 70 || !strings.Contains(out, fmt.Sprintf(`callback "never" of process %d (deaf) has not returned`, l.pid)) {
		t.Errorf("exit code %d: %s", code, out)
	}
	var c Checkpoint
	w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt", "--patience", "0")
	w.open()
	l.wantEnd(0)
}

// TestClosedDescriptor: an image of a program that nobody can tell anything is as good as any
// other; people are told.
func TestClosedDescriptor(t *testing.T) {
	const why = "closed the descriptor"
	w := newWorld(t)
	w.file = true
	l := w.start("run", build(t, "closed"))
	w.until("step 1 ")
	args := []string{"checkpoint", "--pid", pidArg(l), "--out", "ckpt"}
	if out, code := w.tryLam(args...); code != 70 || !strings.Contains(out, why) {
		t.Errorf("exit code %d: %s", code, out)
	}
	var c Checkpoint
	w.lam(&c, append(args, "--patience", "0", "--kill")...)
	l.wantEnd(128 + int(unix.SIGKILL))
	l = w.start("restart", "ckpt")
	w.until("step 4 ")
	if out, code := w.tryLam("rollback", "--pid", pidArg(l), "ckpt"); code != 70 || !strings.Contains(out, why) {
		t.Errorf("the rollback ends with %d: %s", code, out)
	}
	w.open()
	l.wantEnd(70)
	if !strings.Contains(l.errs.String(), why) {
		t.Errorf("the restart says %q", l.errs.String())
	}
}

// TestAskedAgain: when an image could not be written while the program went on, it is asked
// anew before the next attempt.
func TestAskedAgain(t *testing.T) {
	w := newWorld(t)
	file := func(name string) string { return filepath.Join(w.dir, name) }
	if err := errors.Join(os.WriteFile(file("mapped"), make([]byte, 4096), 0o600), os.WriteFile(file("new"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	l := w.start("run", build(t, "asked"))
	w.until("step 1 ")
	pod, err := solo.NewSession(kernel.New(nil), l.pid, "truncate", solo.Outsiders{})
	if err != nil {
		t.Fatal(err)
	}
	images, err := solo.OpenDir(file("ckpt"), true)
	if err != nil {
		t.Fatal(err)
	}
	tries := 0
	c := &Checkpoint{PID: l.pid, Epoch: 1, Patience: wishes.Patience, Captured: func() error {
		if tries++; tries == 1 {
			if err := os.Rename(file("new"), file("mapped")); err != nil {
				return err
			}
		}
		_, err := os.Stat(file("asked"))
		return err
	}}
	err = c.Take(t.Context(), pod, images, image.Options{})
	if err = errors.Join(err, pod.Close(), images.Close()); err != nil || tries != 2 {
		t.Errorf("%d attempts: %v", tries, err)
	}
	w.open()
	l.wantEnd(0)
}

// TestNotReleased: the namespaces of a program that was rebuilt, and cannot go on, can end.
func TestNotReleased(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", build(t, "closed"))
	w.until("step 1 ")
	var c Checkpoint
	w.lam(&c, "checkpoint", "--pid", pidArg(l), "--out", "ckpt", "--patience", "0", "--kill")
	l.wantEnd(128 + int(unix.SIGKILL))
	n, err := solo.StartNamespace(t.Context(), sandbox.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	img, err := solo.OpenImage(filepath.Join(w.dir, "ckpt"))
	if err != nil {
		t.Fatal(err)
	}
	built, err := solo.Rebuild(t.Context(), kernel.New(nil), n, img, migrate.Config{}, &solo.Extras{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(built.Close(), img.Close()); err != nil {
		t.Error(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- n.Close() }()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(30 * time.Second):
		_ = built.Processes.Kill()
		t.Error("the namespaces do not end", <-ended)
	}
}

// TestAsks: a batch job hears its program ask for checkpoints, also after a restart.
func TestAsks(t *testing.T) {
	dir := t.TempDir()
	images, err := solo.OpenDir(filepath.Join(dir, "ckpt"), true)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = images.Close() }()
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	around := carry.Around{Stdio: streams.Stdio{null, null, null}, Temp: t.TempDir(), Step: dir}
	around.PIDs = func(pidMax int) (job.PIDs, error) { return job.DrawPIDs(pidMax, nil), nil }
	p, err := solo.Engine{}.Start(t.Context(), job.Program{Argv: []string{build(t, "asks")}, Env: os.Environ(), Dir: dir}, around)
	if err != nil {
		t.Fatal(err)
	}
	hooks := carry.Hooks{Standing: func(string) error { return nil }, Written: func(job.Epoch, int64) error { return nil }}
	for range 3 {
		<-p.Asks()
		s, err := p.Checkpoint(t.Context(), images, true, hooks)
		if err = errors.Join(err, p.Close()); err != nil {
			t.Fatal(err)
		}
		var notes []job.Note
		if p, notes, err = (solo.Engine{}).Restart(t.Context(), images, s.Epoch, around); err != nil || len(notes) > 0 {
			t.Fatal(err, notes)
		}
	}
	status, err := p.Wait(t.Context())
	if err = errors.Join(err, p.Close()); err != nil || status.ExitStatus() != 42 {
		t.Errorf("%#x %v", status, err)
	}
}

// TestForksAsBefore: whatever call fails, the program's own children have all memory, also
// what the fork of a checkpoint did not take.
func TestForksAsBefore(t *testing.T) {
	w := newWorld(t)
	l := w.start("run", build(t, "takespart"))
	w.until("step 0 ")
	calls, fails := 0, 0
	pod, err := solo.NewSession(kernel.New(func(op string, _ int) unix.Errno {
		if op == "inject madvise" {
			if calls++; calls == fails {
				return unix.EIO
			}
		}
		return 0
	}), l.pid, "truncate", solo.Outsiders{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = pod.Close() }()
	for epoch := job.Epoch(1); fails == 0 || calls >= fails; epoch++ {
		calls, fails = 0, fails+1
		err := (&Checkpoint{PID: l.pid, Epoch: epoch}).Capture(t.Context(), pod)
		t.Logf("call %d failed: %v", fails, err) // some are done without
		if err := pod.Abandon(t.Context(), epoch); err != nil {
			t.Fatal(err)
		}
		maps, err := procfs.SMaps(l.pid)
		if err != nil {
			t.Fatal(err)
		}
		for i := range maps {
			if maps[i].HasFlag("dc") && !maps[i].Special() {
				t.Errorf("call %d failed, and children lack %x-%x %s", fails, maps[i].Start, maps[i].End, maps[i].Path)
			}
		}
	}
	if fails < 3 {
		t.Errorf("%d calls were made: does the fork take all memory?", fails-1)
	}
	w.open()
	l.wantEnd(0)
}
