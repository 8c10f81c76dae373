package ptrace

import (
	"errors"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Without pidfd_getfd, descriptors arrive also from a full table and in the middle of a batch, and the table stays as it is.
func TestDupWithoutPidfd(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, string(kernel.Pidfd))
	p := start(t, build(t, "count"))
	sys, ctx := kernel.New(nil), testCtx(t)
	same := func(f *Frozen, nums ...int) {
		t.Helper()
		before, _ := procfs.FDs(p.pid())
		fds, err := DupAll(sys, p.pid(), f, nums)
		if after, _ := procfs.FDs(p.pid()); err != nil || len(fds) != len(nums) || !slices.Equal(before, after) {
			t.Fatalf("%d of %d, %v; descriptors %v became %v", len(fds), len(nums), err, before, after)
		}
		for i, fd := range fds {
			if order, err := sys.Kcmp(os.Getpid(), p.pid(), kernel.KcmpFile, uintptr(fd), uintptr(nums[i])); order != 0 || err != nil {
				t.Errorf("descriptor %d is another file: %v", nums[i], err)
			}
		}
		check(t, closeAll(fds))
	}
	same(nil, 1)
	f, err := newTracer(t, nil).Freeze(ctx, p.pid())
	check(t, err)
	b := f.Batch(f.Leader())
	at := b.String("still here")
	b.Call(unix.SYS_GETPID)
	check(t, b.Run(ctx))
	same(f, slices.Repeat([]int{0, 1, 2}, 100)...)
	if text, err := b.Read(at, 10); string(text) != "still here" {
		t.Errorf("the data of a batch became %q, %v", text, err)
	}
	for _, missing := range []int{3, 99} { // the first is the number of the socket
		if _, err := Dup(sys, p.pid(), f, missing); !errors.Is(err, unix.EBADF) {
			t.Errorf("descriptor %d: %v", missing, err)
		}
	}
	check(t, unix.Prlimit(p.pid(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: 3}, nil))
	same(f, 1)
	same(f, 0, 1, 2)
	check(t, f.Thaw(ctx))
	p.finish()
}

// Whichever call fails, the process keeps no socket of ours.
func TestDupLeavesNothing(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, string(kernel.Pidfd))
	p, fault := start(t, build(t, "count")), &progtest.Fault{}
	f, err := newTracer(t, fault.Hook).Freeze(testCtx(t), p.pid())
	check(t, err)
	check(t, f.Prepare(testCtx(t)))
	want, _ := procfs.FDs(p.pid())
	for n, hit := 1, "none"; hit != ""; n++ {
		fault.Arm(n)
		fd, err := Dup(f.sys, p.pid(), f, 1)
		if hit = fault.Arm(0); err == nil {
			err = unix.Close(fd)
		}
		if got, _ := procfs.FDs(p.pid()); !slices.Equal(got, want) || hit == "" && (err != nil || n < 10) {
			t.Fatalf("call %d, %q: descriptors %v, want %v; %v", n, hit, got, want, err)
		}
	}
	check(t, f.Thaw(testCtx(t)))
	p.finish()
}

func TestRendezvousTakesOnlyItsProcess(t *testing.T) {
	r, err := newRendezvous()
	check(t, err)
	defer r.close()
	for range 2 {
		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		check(t, err)
		check(t, errors.Join(unix.Connect(fd, &unix.SockaddrUnix{Name: "@" + r.name}), unix.Close(fd)))
	}
	if _, err := r.accept(os.Getppid(), 0); !errors.Is(err, kernel.ErrTimeout) {
		t.Errorf("a connection of another process: %v", err)
	}
	fd, err := r.accept(os.Getpid(), 0) // it is still there: others cannot prolong the wait
	check(t, err)
	check(t, unix.Close(fd))
}

// oldMasks imitates a kernel without PtraceSavedMask for a thread in sigsuspend: its first stop shows the mask of that
// call, and the next one its own, whatever was set in between.
func oldMasks(t *testing.T, pid int) (hook kernel.Hook, own *uint64) {
	t.Helper()
	t.Setenv(kernel.WithoutEnv, string(kernel.PtraceSavedMask))
	var sys *kernel.Sys
	own, resumed := new(uint64), false
	return func(op string, tid int) unix.Errno {
		if op != "ptrace getsigmask" || resumed {
			return 0
		}
		switch mask, _ := sys.GetSigMask(tid); {
		case *own == 0:
			st, err := procfs.ReadStatus(pid)
			if *own = mask; err != nil || st.SigBlk == mask || sys.SetSigMask(tid, st.SigBlk) != nil {
				return unix.EINVAL
			}
		case mask == injectMask:
			if resumed = true; sys.SetSigMask(tid, *own) != nil {
				return unix.EINVAL
			}
		}
		return 0
	}, own
}

func startSuspended(t *testing.T) *program {
	t.Helper()
	p := start(t, build(t, "suspended"))
	for text := ""; len(text) < 4 || text[:4] != "130 "; check(t, t.Context().Err()) {
		raw, err := procfs.Read(p.pid(), "syscall")
		check(t, err)
		text = string(raw)
	}
	return p
}

func TestSavedMaskSurvivesAFreeze(t *testing.T) {
	p := startSuspended(t)
	hook, own := oldMasks(t, p.pid())
	f, err := newTracer(t, hook).Freeze(testCtx(t), p.pid())
	check(t, err)
	if f.Leader().SigMask != *own {
		t.Errorf("mask %#x, want %#x", f.Leader().SigMask, *own)
	}
	check(t, errors.Join(f.Inject(testCtx(t), unix.SYS_GETPID), f.Thaw(testCtx(t))))
	p.finish()
}

func TestSavedMaskIsParked(t *testing.T) {
	p := startSuspended(t)
	hook, own := oldMasks(t, p.pid())
	tr, pid := newTracer(t, hook), p.pid()
	r := NewResident(tr)
	check(t, tr.Do(func() error {
		err := errors.Join(tr.sys.Seize(pid, unix.PTRACE_O_TRACESYSGOOD), tr.sys.Interrupt(pid))
		for err == nil {
			var ws unix.WaitStatus
			if ws, err = tr.sys.WaitStop(pid, deadlineOf(testCtx(t))); err == nil && r.Busy(pid) {
				err = r.Step(pid, ws)
			} else if !r.ShowMask(pid, pid) {
				break
			}
		}
		state, failed := r.Park(pid, pid)
		if state.Mask != *own || !r.Unpark(pid, state) {
			t.Errorf("mask %#x, want %#x", state.Mask, *own)
		}
		return errors.Join(err, failed, tr.sys.Detach(pid, 0))
	}))
	p.finish()
}

// Timeouts of sockets and the kinds of files are found without a duplicate.
func TestCallsGoOnWithoutPidfd(t *testing.T) {
	tier.Engine(t)
	t.Setenv(kernel.WithoutEnv, string(kernel.Pidfd))
	t.Run("waits", func(t *testing.T) { waitsEndInTime(t, "none") })
	t.Run("transfers", TestTransfersComplete)
}
