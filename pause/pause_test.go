package pause

import (
	"bufio"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestMain keeps descriptors that the shell left open away from the programs
// under test.
//
// It makes the tests the reaper of orphans, which not every pid 1 of a container
// is: the copies that forks make are orphans.
func TestMain(m *testing.M) {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)    // else they are looked for in vain, no more
	_ = unix.CloseRange(3, ^uint(0), unix.CLOSE_RANGE_CLOEXEC) // older kernels: nothing was inherited, hopefully
	os.Exit(m.Run())
}

// build compiles testdata/c/NAME.c and returns the program's path.
func build(t testing.TB, name string) string {
	t.Helper()
	return progtest.Build(t, filepath.Join("testdata", "c", name+".c"), "-lrt")
}

// program is a running C program that said "ready".
type program struct {
	t   testing.TB
	cmd *exec.Cmd
	out *bufio.Reader
	ext []External

	gate  string // a file that lets it end
	child int    // the program, where the command only started it
}

func start(t testing.TB, path string, args ...string) *program {
	t.Helper()
	return startFrom(t, nil, path, args...)
}

// startFrom is start with a standard input, which it closes here.
func startFrom(t testing.TB, stdin *os.File, path string, args ...string) *program {
	t.Helper()
	cmd := exec.Command(path, args...) //nolint:forbidigo // ended by the test itself
	if stdin != nil {
		cmd.Stdin = stdin
		defer func() { _ = stdin.Close() }() // read only
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	errlog, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = w, errlog
	gate := filepath.Join(t.TempDir(), "gate")
	cmd.Env = append(os.Environ(), "GATE="+gate)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p := &program{t: t, cmd: cmd, out: bufio.NewReader(r), gate: gate}
	for i, f := range []*os.File{w, errlog} {
		var st unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &st); err != nil {
			t.Fatal(err)
		}
		p.ext = append(p.ext, External{Name: []string{"stdout", "stderr"}[i], Dev: st.Dev, Ino: st.Ino})
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			b, _ := os.ReadFile(errlog.Name())
			t.Logf("program: %v: %s", cmd.ProcessState, b)
		}
		if b, _ := os.ReadFile(errlog.Name()); t.Failed() && len(b) > 0 {
			t.Logf("%s said: %s", filepath.Base(path), b)
		}
		_, _, _ = r.Close(), w.Close(), errlog.Close()
	})
	line, err := p.out.ReadString('\n')
	if err != nil || line != "ready\n" {
		b, _ := os.ReadFile(errlog.Name())
		t.Fatalf("program said %q, %v: %s", line, err, b)
	}
	return p
}

func (p *program) pid() int {
	if p.child != 0 {
		return p.child
	}
	return p.cmd.Process.Pid
}

// wait lets the program end and wants exit status 0.
func (p *program) wait() {
	p.t.Helper()
	if p.gate != "" {
		if err := os.WriteFile(p.gate, nil, 0o600); err != nil {
			p.t.Fatal(err)
		}
	}
	done := make(chan error, 1)
	go func() { done <- p.cmd.Wait() }()
	select {
	case err := <-done:
		if err != nil {
			b, _ := os.ReadFile(p.cmd.Stderr.(*os.File).Name())
			p.t.Fatalf("program: %v: %s", err, b)
		}
	case <-time.After(60 * time.Second):
		st, _ := procfs.ReadStatus(p.pid())
		p.t.Fatalf("program did not end: %+v", st)
	}
}

func testCtx(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func newPod(t testing.TB, sys *kernel.Sys, p *program) (*Pod, *image.JobDir) {
	t.Helper()
	return newPodBacked(t, sys, BackingAuto, p)
}

// newPodBacked is newPod for several ranks and a certain backing.
func newPodBacked(t testing.TB, sys *kernel.Sys, b Backing, ranks ...*program) (*Pod, *image.JobDir) {
	t.Helper()
	pod := New(Config{Job: 1, Node: "n1", Incarnation: 1, Sys: sys, Backing: b, Log: zerolog.New(zerolog.NewTestWriter(t))})
	var list []Rank
	var ext []External
	for i, p := range ranks {
		list = append(list, Rank{Rank: job.Rank(i), PID: p.pid()})
		for _, x := range p.ext {
			x.Rank = job.Rank(i)
			ext = append(ext, x)
		}
	}
	pod.SetRanks(list, ext)
	dir, err := image.OpenJob(t.TempDir(), 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = pod.Close()
		_ = dir.Close()
	})
	return pod, dir
}

// capture takes the stall of epoch e.
func capture(ctx context.Context, pod *Pod, e job.Epoch) (*Report, error) {
	if r, err := pod.Freeze(ctx, e); err != nil {
		return nil, err
	} else if r.Bytes == 0 && len(pod.tree.PIDs()) > 0 {
		return nil, errors.New("the freeze does not say how much memory there is")
	}
	steps := []func(context.Context, job.Epoch) (*Report, error){
		pod.CaptureSend, pod.CaptureRecv,
		func(ctx context.Context, e job.Epoch) (*Report, error) { return pod.Resume(ctx, e, []socket.Mark{}) },
	}
	var r *Report
	for _, s := range steps {
		x, err := s(ctx, e)
		if err != nil {
			return nil, err
		}
		if x.Bytes > 0 {
			r = x
		}
	}
	return r, nil
}

// checkpoint takes and commits epoch e.
func checkpoint(t testing.TB, pod *Pod, dir *image.JobDir, e job.Epoch) {
	t.Helper()
	ctx := testCtx(t)
	if _, err := capture(ctx, pod, e); err != nil {
		t.Fatalf("epoch %d: %v", e, err)
	}
	keepEpoch(t, pod, dir, e)
}

// keepEpoch writes and commits an epoch that was captured.
func keepEpoch(t testing.TB, pod *Pod, dir *image.JobDir, e job.Epoch) {
	t.Helper()
	ctx := testCtx(t)
	if _, err := pod.Write(ctx, e, dir, image.Options{}, Extra{}); err != nil {
		t.Fatalf("epoch %d: %v", e, err)
	}
	if err := pod.Commit(ctx, e); err != nil {
		t.Fatalf("epoch %d: %v", e, err)
	}
}

// rollBack goes back to epoch e and on.
func rollBack(t testing.TB, pod *Pod, e job.Epoch, gen uint64) *Report {
	t.Helper()
	ctx := testCtx(t)
	if _, err := pod.Stop(ctx); err != nil {
		t.Fatalf("stop: %v", err)
	}
	r, err := pod.Rollback(ctx, e, gen)
	if err != nil {
		t.Fatalf("rollback: %v", err)
	}
	progtest.WantSettled(t, job.Texts(r.Notes)...)
	if _, err := pod.Release(ctx); err != nil {
		t.Fatalf("release: %v", err)
	}
	return r
}

// TestRollbackRandom compares runs that are put back several times, at random
// moments, with an undisturbed one: also on a kernel that knows less, and from images.
func TestRollbackRandom(t *testing.T) {
	tier.Engine(t)
	for _, c := range []struct{ name, steps string }{{"mix", "800"}, {"shm", "20000"}, {"pairs", "10000"}} {
		t.Run(c.name, func(t *testing.T) {
			exe := build(t, c.name)
			want := reference(t, exe, c.steps)
			for seed := range tier.Pick[uint64](4, 2) {
				out := filepath.Join(t.TempDir(), "out")
				p := start(t, exe, out, c.steps)
				var sys *kernel.Sys
				backing := BackingAuto
				switch seed {
				case 2:
					sys = kernel61()
				case 3:
					backing = BackingDisk
				}
				disturb(t, sys, backing, p, rand.New(rand.NewPCG(seed, 7)))
				p.wait()
				got, err := os.ReadFile(out)
				if err != nil {
					t.Fatal(err)
				}
				if string(got) != want {
					t.Fatalf("seed %d: output differs from an undisturbed run", seed)
				}
			}
		})
	}
}

// disturb takes three checkpoints and goes back to each of them some times.
func disturb(t *testing.T, sys *kernel.Sys, backing Backing, p *program, rnd *rand.Rand) {
	t.Helper()
	pause := func(ms int) { time.Sleep(time.Duration(rnd.IntN(ms*1000)) * time.Microsecond) }
	pod, dir := newPodBacked(t, sys, backing, p)
	gen := uint64(1)
	for e := job.Epoch(1); e <= 3; e++ {
		pause(50)
		checkpoint(t, pod, dir, e)
		for range 1 + rnd.IntN(3) {
			pause(60)
			r := rollBack(t, pod, e, gen)
			t.Logf("rollback: %d bytes, %v", r.Bytes, r.TimesMS)
			gen++
		}
	}
}

// newPool applies changes of pod.cfg to a pod without epochs. It sees the limits in files, or available bytes.
func newPool(pod *Pod, files fs.FS, available func(...int) int64) {
	o := pod.cfg.memoryOptions()
	o.FS, o.Available = files, available
	pod.pool = memory.NewPool(pod.tree, o)
}

const pageSize = image.PageSize
