package witness_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// TestInterceptedByPtrace: the same promises hold without a listener.
func TestInterceptedByPtrace(t *testing.T) {
	tier.Engine(t)
	t.Setenv(kernel.WithoutEnv, "rhel8")
	t.Setenv("ALWAYS_TRACED", "1")
	t.Run("results", TestNobodyCanTell)
	t.Run("signals", TestSignalsWithoutRestart)
	t.Run("freezes", TestSignalsAcrossFreezes)
	t.Run("timeout", TestFreezeThatTimesOut)
	t.Run("writes", TestWaysToWrite)
	if tier.Turn(t, "outside, once, storm, epochs, reads") {
		t.Run("outside", TestChangesOutside)
		t.Run("once", TestOnce)
		t.Run("storm", TestStorm)
		t.Run("epochs", TestUpdatesAcrossEpochs)
		t.Run("reads", TestReadsGoOn)
	}
}

// Any of these sends the calls to the tracer. Programs still get the limit of open files that init was started with.
func TestFeaturesOfTheListener(t *testing.T) {
	var was unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &was); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 777, Max: was.Max}); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Setrlimit(unix.RLIMIT_NOFILE, &was) }()
	for _, feature := range []kernel.Feature{kernel.SeccompNotify, kernel.Pidfd, kernel.SeccompCount} {
		t.Run(string(feature), func(t *testing.T) {
			t.Setenv(kernel.WithoutEnv, string(feature))
			p := newPod(t, t.TempDir(), true)
			p.order(witness.Order{Op: witness.Begin, Epoch: 1})
			if said := p.run("/bin/sh", "-c", "ulimit -n; mkdir new; grep -c 'TracerPid:.0' /proc/self/status; :"); said != "777\n0\n" {
				t.Errorf("it said %q", said)
			}
			p.order(witness.Order{Op: witness.Back, Epoch: 1, Claim: "test"})
			if _, err := os.Stat(filepath.Join(p.dir, "new")); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the new directory after the rollback: %v", err)
			}
		})
	}
}

// Where /proc does not count filters, a program's own is still noticed: in its children too, and without a journal. The
// program goes on unharmed.
func TestOwnFilterWithoutCount(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, "rhel8")
	prog := progtest.Build(t, "testdata/traced.c")
	for _, seen := range []bool{false, true} {
		p := newPod(t, t.TempDir(), seen)
		x := p.start(prog, "filter")
		for unix.Access(filepath.Join(p.dir, "ready"), unix.F_OK) != nil && !ptrace.Ended(x.Outer) {
			time.Sleep(time.Millisecond)
		}
		all, err := procfs.Tree(x.Outer)
		if err != nil || len(all) != 2 {
			t.Fatalf("%v, %v", all, err)
		}
		tracer := ptrace.NewTracer(nil)
		for _, pid := range all {
			if _, err := tracer.Freeze(t.Context(), pid); !errors.Is(err, ptrace.ErrUnsupported) || !strings.Contains(err.Error(), "seccomp filter") {
				t.Errorf("freeze: %v", err)
			}
		}
		if err := errors.Join(tracer.Close(), os.Remove(filepath.Join(p.dir, "ready"))); err != nil {
			t.Fatal(err)
		}
		if ws, err := p.Wait(t.Context(), x.Inner); err != nil || ws != 0 {
			t.Errorf("ended with %#x (%v): %s", uint32(ws), err, p.said())
		}
	}
}

// No call is made unrecorded when init is killed while processes wait for their answers.
func TestInitIsKilledAmidCalls(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, "rhel8")
	prog := progtest.Build(t, "testdata/traced.c")
	p := newPod(t, t.TempDir(), true)
	x := p.start(prog, "late")
	for unix.Access(filepath.Join(p.dir, "ready"), unix.F_OK) != nil && !ptrace.Ended(x.Outer) {
		time.Sleep(time.Millisecond)
	}
	all, err := procfs.Tree(x.Outer)
	if err = errors.Join(err, unix.Kill(p.PID(), unix.SIGSTOP)); err != nil {
		t.Fatal(err)
	}
	await := func(pid int, states string) {
		for st, err := procfs.ReadStat(pid); err == nil && !strings.Contains(states, string(st.State)); st, err = procfs.ReadStat(pid) {
			time.Sleep(time.Millisecond)
		}
	}
	await(p.PID(), "T")
	if err := os.Remove(filepath.Join(p.dir, "ready")); err != nil {
		t.Fatal(err)
	}
	for _, pid := range all[1:] {
		await(pid, "t")
	}
	_ = unix.Kill(p.PID(), unix.SIGKILL)
	for _, pid := range all {
		await(pid, "Z")
	}
	if made, _ := filepath.Glob(p.dir + "/late*"); len(all) != 9 || len(made) > 0 {
		t.Errorf("%d processes made %v", len(all), made)
	}
}

// The second open of a large file leaves the record lock of the first in place, and both can be rolled back.
func TestRecordLockSurvivesAnOpen(t *testing.T) {
	t.Setenv(kernel.WithoutEnv, "rhel8")
	p, _ := withLarge(t)
	want, err := journal.Snapshot(p.dir)
	if err != nil {
		t.Fatal(err)
	}
	p.order(witness.Order{Op: witness.Begin, Epoch: 1})
	if said := p.run(progtest.Build(t, "testdata/traced.c"), "lock"); said != "" {
		t.Error(said)
	}
	p.order(witness.Order{Op: witness.Back, Epoch: 1, Claim: "test"})
	if got, err := journal.Snapshot(p.dir); err != nil || len(journal.Differences(want, got)) > 0 {
		t.Errorf("%v %q", err, journal.Differences(want, got))
	}
}
