package fdtable

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// frozenWith returns a frozen process that has just the given files, from descriptor 3 on.
func frozenWith(t *testing.T, files ...*os.File) *tree.Process {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "cat")
	cmd.ExtraFiles = files
	in, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	must(t, errors.Join(err, err2, cmd.Start()))
	tracer := ptrace.NewTracer(nil)
	t.Cleanup(func() { _, _, _ = tracer.Close(), cmd.Process.Kill(), cmd.Wait() })
	_, err = in.Write([]byte{0})
	_, err2 = out.Read(make([]byte, 1)) // it has loaded its libraries
	f, err3 := tracer.Freeze(t.Context(), cmd.Process.Pid)
	must(t, errors.Join(err, err2, err3))
	t.Cleanup(func() { _ = f.Kill() })
	p := &tree.Process{PID: f.PID, Frozen: f}
	fds, err := procfs.FDs(p.PID)
	must(t, err)
	for _, fd := range slices.Delete(fds, 3, 3+len(files)) {
		call(t, p, unix.SYS_CLOSE, uint64(fd))
	}
	return p
}

// call has p make a system call.
func call(t *testing.T, p *tree.Process, number uint64, args ...uint64) {
	t.Helper()
	b := p.Frozen.Batch(p.Frozen.Leader())
	b.Call(number, args...)
	must(t, b.Run(t.Context()))
}

func scan(t *testing.T, obs *tree.Obstacles, procs []*tree.Process) *Table {
	t.Helper()
	table, err := Scan(t.Context(), Options{}, procs, obs)
	must(t, err)
	t.Cleanup(table.Close)
	return table
}

// checkpoint captures the descriptors of procs. The error is a refusal.
func checkpoint(t *testing.T, procs ...*tree.Process) (*fdkind.Epoch, error) {
	t.Helper()
	obs, images := &tree.Obstacles{}, map[int]*image.Process{}
	table := scan(t, obs, procs)
	must(t, table.Capture(t.Context(), obs))
	e := &fdkind.Epoch{Procs: table.Procs, WillBeBack: noFile, Settled: noFile}
	for _, q := range e.Procs {
		q.Image = &image.Process{PID: q.PID}
		images[q.PID] = q.Image
	}
	e.Descs = table.Describe(images)
	return e, obs.Err()
}

func noFile(string) bool { return false }

// rollBack returns procs to the epoch, and says which of its descriptions were reused.
func rollBack(t *testing.T, e *fdkind.Epoch, procs ...*tree.Process) (ours *process.Descriptions, reused []bool) {
	t.Helper()
	ctx, frozen := t.Context(), map[*image.Process]*ptrace.Frozen{}
	for _, q := range e.Procs {
		frozen[q.Image] = q.Frozen
	}
	ours = &process.Descriptions{Undone: noFile, Note: func(n job.Note) { t.Error(n) }}
	t.Cleanup(func() { must(t, ours.Close()) })
	plan := scan(t, &tree.Obstacles{}, procs).Plan(e, ours, nil)
	must(t, errors.Join(Check(e, nil), plan.Supply(ctx, nil), ours.MakeAll(nil)))
	must(t, errors.Join(ours.Install(ctx, frozen), ours.ResetAll(ctx), ours.Attach(ctx)))
	if left, err := ours.Verify(ctx); err != nil || len(left) > 0 {
		t.Fatalf("after the rollback: %v, %v", left, err)
	}
	for _, d := range plan.Descs {
		reused = append(reused, d.Live != nil)
	}
	return ours, reused
}

func textFile(t *testing.T) *os.File {
	t.Helper()
	path := filepath.Join(t.TempDir(), "input")
	must(t, os.WriteFile(path, []byte("some text"), 0o600))
	f, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// Two processes share one description of a file and a pipe; one has opened the file again.
func TestSharingSurvivesARollback(t *testing.T) {
	shared := textFile(t)
	again, err := os.Open(shared.Name())
	r, w, err2 := os.Pipe()
	must(t, errors.Join(err, err2))
	a, b := frozenWith(t, shared, r), frozenWith(t, again, shared, w)
	_, err = w.WriteString("unread")
	must(t, errors.Join(err, again.Close(), r.Close(), w.Close()))
	call(t, a, unix.SYS_LSEEK, 3, 5, unix.SEEK_SET)
	e, err := checkpoint(t, a, b)
	must(t, err)
	if got, want := e.Procs[1].Image.FDs, []image.FD{{Num: 3, Desc: 3}, {Num: 4, Desc: 1}, {Num: 5, Desc: 4}}; !slices.Equal(got, want) {
		t.Fatalf("descriptors %v, want %v", got, want)
	}

	call(t, a, unix.SYS_CLOSE, 3)
	call(t, b, unix.SYS_LSEEK, 4, 1, unix.SEEK_SET)
	call(t, b, unix.SYS_CLOSE, 5) // the other end is useless without it
	call(t, b, unix.SYS_DUP, 3)
	if _, reused := rollBack(t, e, a, b); !slices.Equal(reused, []bool{true, false, true, false}) {
		t.Errorf("reused: %v", reused)
	}
	now, err := checkpoint(t, a, b)
	must(t, err)
	for i, q := range now.Procs {
		if was := e.Procs[i].Image.FDs; !slices.Equal(q.Image.FDs, was) {
			t.Errorf("descriptors %v, were %v", q.Image.FDs, was)
		}
	}
	if offset, data := now.Descs[0].File.Offset, now.Descs[1].Pipe.Data; offset != 5 || string(data) != "unread" {
		t.Errorf("offset %d, and %q in the pipe", offset, data)
	}
}

func TestCheckRefusesALostFile(t *testing.T) {
	f := textFile(t)
	p := frozenWith(t, f)
	e, err := checkpoint(t, p)
	must(t, errors.Join(err, os.Remove(f.Name())))
	must(t, Check(e, nil)) // the process still has it
	call(t, p, unix.SYS_CLOSE, 3)
	if err := Check(e, nil); !errors.As(err, new(*tree.Refusal)) || !strings.Contains(err.Error(), f.Name()) {
		t.Errorf("without the file: %v", err)
	}
}

// Locks on a socket come back, whether the socket is reused or recreated.
func TestLocksOfSockets(t *testing.T) {
	for name, domain := range map[string]int{"unix": unix.AF_UNIX, "udp": unix.AF_INET, "netlink": unix.AF_NETLINK} {
		t.Run(name, func(t *testing.T) {
			fd, err := unix.Socket(domain, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
			must(t, errors.Join(err, unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Len: 4})))
			f := os.NewFile(uintptr(fd), name)
			p := frozenWith(t, f)
			b := p.Frozen.Batch(p.Frozen.Leader())
			b.Call(unix.SYS_FLOCK, 3, unix.LOCK_EX)
			b.Call(unix.SYS_FCNTL, 3, unix.F_SETLK, b.Words(unix.F_WRLCK, 8, 2, 0))
			must(t, errors.Join(f.Close(), b.Run(t.Context())))
			locks := func(e *fdkind.Epoch) []image.FileLock { return slices.Concat(e.Descs[0].Locks, e.Procs[0].Image.Locks) }
			e, err := checkpoint(t, p)
			if err != nil || len(locks(e)) != 3 {
				t.Fatalf("captured %v, %v; want three locks", locks(e), err)
			}
			for _, change := range []uint64{unix.SYS_FLOCK, unix.SYS_CLOSE} {
				call(t, p, change, 3, unix.LOCK_UN)
				_, reused := rollBack(t, e, p)
				now, err := checkpoint(t, p)
				if err != nil || reused[0] != (change == unix.SYS_FLOCK) || !slices.Equal(locks(now), locks(e)) {
					t.Errorf("reused %v with locks %v, %v; want %v", reused, locks(now), err, locks(e))
				}
			}
		})
	}
}
