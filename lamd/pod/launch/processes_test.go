package launch

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/progtest"
)

// The test binary is pod-init, too.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == initArgs()[0] {
		if err := RunInit(context.Background(), zerolog.Nop()); err != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// twoRanks returns the processes of two ranks that run a script, and the end of the
// pipe that they write to.
func twoRanks(t *testing.T, argv ...string) (*Processes, *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p := New(Config{
		IsServer: func(int) bool { return false }, Network: noNetwork{},
		Spec: &job.Spec{Ranks: 2, Argv: argv, Env: []string{"PATH=/bin:/usr/bin"}, Dir: "/"}, Local: []job.Rank{0, 1},
		Owner: Owner{UID: 1234, GID: 1234}, Hostname: "pod", LogPath: filepath.Join(t.TempDir(), "log"),
		Given: func(job.Rank) map[string]*os.File { return map[string]*os.File{"stdout": w, "stderr": w, "pmi": w} },
		Log:   zerolog.New(zerolog.NewTestWriter(t)),
	})
	continued := make(chan error)
	go func() { continued <- p.Holds.Run(t.Context(), freezeAtOnce(t)) }()
	t.Cleanup(func() {
		if err := <-continued; err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if err := errors.Join(p.Kill(nil), r.Close(), w.Close()); err != nil {
			t.Error(err)
		}
	})
	return p, r
}

func nothing() error { return nil }

// Ranks are started, stand still while somebody holds them, get signals, and their
// ends are told.
func TestLifeOfRanks(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		p, out := twoRanks(t, "/bin/sh", "-c", "trap 'exit 3' USR1; id -u; while :; do :; done")
		started := 0
		for range 2 { // the second one gets the result of the first
			if err := p.Launch(t.Context(), nothing, func(job.Rank) { started++ }); err != nil {
				t.Fatal(err)
			}
		}
		said := make([]byte, len("1234\n1234\n")) // both are ready for the signal then
		if _, err := io.ReadFull(out, said); err != nil || string(said) != "1234\n1234\n" || started != 2 {
			t.Fatalf("%d ranks started, and said %q (%v)", started, said, err)
		}
		ranks := p.Ranks()
		if len(p.Running()) != 2 {
			t.Errorf("ranks: %+v", ranks)
		}
		for i, r := range ranks {
			if wanted := job.FirstPID + i*512; r.Inner < wanted || r.Inner > wanted+64 { // a thread of init may have that number
				t.Errorf("rank %d is process %d, want %d or a little more", r.Rank, r.Inner, wanted)
			}
			if sid, err := unix.Getsid(r.PID); err != nil || sid != r.PID {
				t.Errorf("process %d is in session %d (%v), not in one of its own", r.PID, sid, err)
			}
		}
		want := func(state byte) {
			t.Helper()
			awaitState(t, p, state)
		}
		do := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		do(p.Holds.Take(t.Context(), ByUser))
		do(p.Holds.Take(t.Context(), ByLease))
		p.Holds.Drop(ByUser)
		want('T')
		p.Holds.Drop(ByLease)
		want('R')
		ends := make(chan job.Exit, 2)
		watched := make(chan error, 1)
		go func() { watched <- p.Watch(t.Context(), func(e job.Exit) { ends <- e }) }()
		do(p.Signal(unix.SIGUSR1))
		for range ranks {
			if e := <-ends; e.Code != 3 {
				t.Errorf("rank ended with %+v", e)
			}
		}
		if !p.AllEnded() || len(p.Running()) != 0 {
			t.Errorf("ranks: %+v", p.Ranks())
		}
		do(p.Kill(nil))
		do(<-watched)
		if _, err := p.Start(t.Context(), pid1.Spec{Path: "/bin/true", Argv: []string{"true"}, Dir: "/"}); !errors.Is(err, ErrGone) {
			t.Errorf("started in a pod that has ended: %v", err)
		}
	})
}

// awaitState waits until all ranks are in a state, as in proc_pid_stat(5).
func awaitState(t *testing.T, p *Processes, state byte) {
	t.Helper()
	for _, r := range p.Ranks() {
		for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
			st, err := procfs.ReadStat(r.PID)
			if err != nil || time.Now().After(deadline) {
				t.Fatalf("rank %d is %+v (%v), want %c", r.Rank, st, err, state)
			}
			if st.State == state {
				break
			}
		}
	}
}

// TestHeldBeforeTheStart: when the lease runs out while a pod is built, its ranks do nothing before
// there is a new one.
func TestHeldBeforeTheStart(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		p, out := twoRanks(t, "/bin/echo", "here")
		err := p.Launch(t.Context(), func() error { return p.Holds.Take(t.Context(), ByLease) }, func(job.Rank) {})
		if err != nil {
			t.Fatal(err)
		}
		awaitState(t, p, 'T')
		p.Holds.Drop(ByLease)
		said := make([]byte, len("here\nhere\n"))
		if _, err := io.ReadFull(out, said); err != nil || string(said) != "here\nhere\n" {
			t.Errorf("they said %q: %v", said, err)
		}
	})
}

// TestHeldWhileAFileServerIsSlow: pod-init waits for the program, and answers nobody meanwhile.
// A lease that ran out then ended the pod, as its ranks could not be stopped.
func TestHeldWhileAFileServerIsSlow(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		script := filepath.Join(t.TempDir(), "script")
		if err := os.WriteFile(script, []byte("#!/bin/sh\necho here\n"), 0o700); err != nil { //nolint:gosec // a program
			t.Fatal(err)
		}
		slow, err := os.Open(script)
		if err != nil {
			t.Fatal(err)
		}
		defer slow.Close()
		if _, err := unix.FcntlInt(slow.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil { // whoever opens it waits
			t.Skipf("needs a file system with leases: %v", err)
		}
		p, out := twoRanks(t, script)
		launched := make(chan error, 1)
		go func() { launched <- p.Launch(t.Context(), nothing, func(job.Rank) {}) }()
		for kind := unix.F_WRLCK; kind == unix.F_WRLCK && len(launched) == 0; time.Sleep(time.Millisecond) {
			kind, _ = unix.FcntlInt(slow.Fd(), unix.F_GETLEASE, 0) // changes when somebody waits
		}
		if err := errors.Join(p.Holds.Take(t.Context(), ByLease), slow.Close(), <-launched); err != nil {
			t.Fatal(err)
		}
		awaitState(t, p, 'T')
		p.Holds.Drop(ByLease)
		if _, err := io.ReadFull(out, make([]byte, len("here\nhere\n"))); err != nil {
			t.Error(err)
		}
	})
}

func TestProgramThatCannotStart(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		p, _ := twoRanks(t, "/nonexistent")
		var no *StartError
		err := p.Launch(t.Context(), nothing, func(job.Rank) { t.Error("started") })
		if !errors.As(err, &no) || no.Exit() != job.ExitUsage {
			t.Errorf("%v", err)
		}
	})
}

// noNetwork leaves the ranks' socket calls to the kernel.
type noNetwork struct{}

func (noNetwork) ForInit() (*netcall.Pod, *os.File) { return nil, nil }
func (noNetwork) Interface() string                 { return "lo" }
