package network

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/mpi/pmi"
	"github.com/lampause/lampause/test/faketime"
	"github.com/lampause/lampause/test/progtest"
)

// nobody is a number that no process has.
const nobody = math.MaxInt32

// Where no rank speaks PMI, connections end as ever, also by RST, which is sent only once.
// They do not once a rank, pod-init or the supervisor was killed.
func TestShieldWithoutPMI(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		lo, err := netlink.LinkByName("lo")
		if err == nil { // it plays the link to the other pods
			err = errors.Join(netlink.LinkSetDown(lo), netlink.LinkSetName(lo, nodelink.Name), netlink.LinkSetUp(lo))
		}
		if err != nil {
			t.Fatal(err)
		}
		var init, signal atomic.Int64
		init.Store(int64(os.Getpid()))
		s := NewShield(Ranks{
			Protected: func() bool { return true },
			Running:   func() map[job.Rank]int { return map[job.Rank]int{0: os.Getpid()} },
			Exits:     func() []job.Exit { return []job.Exit{{Rank: 1, Signal: int(signal.Load())}} },
			Phases:    func() map[job.Rank]pmi.Phase { return nil },
			Init:      func() int { return int(init.Load()) },
			Mourns:    func() bool { return false },
		}, &guards{}, zerolog.Nop())
		if err := s.set(shieldState{ask: true}); errors.Is(err, syscall.ENOENT) {
			t.Skipf("the kernel has no NFQUEUE: %v", err)
		} else if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = s.Run(ctx) })
		defer running.Wait()
		defer cancel()
		kept := func(after string) {
			t.Helper()
			if endArrives(t, false) || endArrives(t, true) {
				t.Errorf("the end of a connection passes after that of %s", after)
			}
		}
		signal.Store(int64(syscall.SIGKILL))
		kept("a rank")
		signal.Store(int64(syscall.SIGTERM))
		allEnd(t, 2000) // more than the queue holds
		init.Store(nobody)
		kept("pod-init")
		init.Store(int64(os.Getpid()))
		cancel()
		running.Wait()
		kept("the supervisor")
	})
}

// allEnd ends n connections at once, by FIN and by RST in turns. All other ends have to hear it.
func allEnd(t *testing.T, n int) {
	t.Helper()
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	near, far := make([]net.Conn, n), make([]*net.TCPConn, n)
	for i := range n {
		if near[i], err = net.Dial("tcp4", l.Addr().String()); err != nil {
			t.Fatal(err)
		}
		if far[i], err = l.AcceptTCP(); err != nil {
			t.Fatal(err)
		}
	}
	for i, c := range far {
		if err := errors.Join(c.SetLinger(i%2-1), c.Close()); err != nil {
			t.Fatal(err)
		}
	}
	for i, c := range near {
		_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
		_, err := c.Read(make([]byte, 1))
		if want := []error{io.EOF, syscall.ECONNRESET}[i%2]; !errors.Is(err, want) {
			t.Fatalf("connection %d: %v, want %v", i, err, want)
		}
		_ = c.Close()
	}
}

// The connections of a rank are closed before it is known how it has ended: the verdict waits
// for that.
func TestVerdictAwaitsTheEndOfARank(t *testing.T) {
	for _, exit := range []job.Exit{{}, {Code: 3}, {Signal: int(syscall.SIGKILL)}} {
		looks := 0
		s := NewShield(Ranks{
			Running: func() map[job.Rank]int {
				if looks++; looks > 1 {
					return nil
				}
				return map[job.Rank]int{0: nobody}
			},
			Exits: func() []job.Exit { return []job.Exit{exit}[:min(1, looks-1)] },
			Init:  os.Getpid,
		}, &guards{}, zerolog.Nop())
		if got := s.killed(); got != (exit.Signal != 0) {
			t.Errorf("%+v: killed is %v", exit, got)
		}
	}
}

// The peers of a process that has ended hear of it, but its launcher does so first.
func TestLauncherHasAHeadStart(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for mourns, want := range map[bool]time.Duration{false: 0, true: headStart} {
			s := NewShield(Ranks{
				Running: func() map[job.Rank]int { return nil },
				Exits:   func() []job.Exit { return nil },
				Init:    os.Getpid,
				Mourns:  func() bool { return mourns },
			}, &guards{}, zerolog.Nop())
			if begin := time.Now(); s.keep() || time.Since(begin) != want {
				t.Errorf("a process has ended: %v; ends are kept, or wait for %v", mourns, time.Since(begin))
			}
		}
	})
}
