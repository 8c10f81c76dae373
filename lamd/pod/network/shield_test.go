package network

import (
	"errors"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
	"github.com/lampause/lampause/test/progtest"
)

// TestShieldInTheKernel puts every state of the shield in force and ends
// connections with FIN and with RST: what is dropped must not arrive, all else
// must.
func TestShieldInTheKernel(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		loopback(t)
		s := NewShield(Ranks{}, &guards{}, zerolog.Nop())
		for _, state := range []shieldState{{}, {rst: true}, {rst: true, fin: true}, {rst: true}, {}, {fin: true}, {}} {
			if err := s.set(state); err != nil {
				t.Fatal(err)
			}
			for _, reset := range []bool{false, true} {
				want := !state.fin
				if reset {
					want = !state.rst
				}
				if got := endArrives(t, reset); got != want {
					t.Errorf("%+v: an end arrives (by RST: %v): %v, want %v", state, reset, got, want)
				}
			}
		}
		if err := passAgain(shieldTable); err != nil { // not there
			t.Error(err)
		}
	})
}

// TestShieldSeesDeath closes a connection, which may be let out while the rank
// lives, and must not be once it was killed, though nobody was told of its end.
func TestShieldSeesDeath(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		loopback(t)
		cmd := exec.CommandContext(t.Context(), "sleep", "60")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cmd.Wait() }() // killed
		s := NewShield(Ranks{
			Protected: func() bool { return true },
			Running:   func() map[job.Rank]int { return map[job.Rank]int{0: cmd.Process.Pid} },
			Exits:     func() []job.Exit { return nil },
			Phases:    func() map[job.Rank]pmi.Phase { return map[job.Rank]pmi.Phase{0: pmi.InMPI} },
		}, &guards{}, zerolog.Nop())
		if err := s.set(shieldState{rst: true, fin: true}); err != nil {
			t.Fatal(err)
		}
		if v := s.look(false); v.closing != 0 || s.closings.calm == nil {
			t.Fatalf("before any connection: %+v", v)
		}
		if endArrives(t, false) {
			t.Fatal("the end of a connection passes the shield")
		}
		if v := s.look(false); v.closing == 0 || shieldFor(v).fin {
			t.Errorf("a rank that lives cannot close a connection: %+v", v)
		}
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		for deadline := time.Now().Add(10 * time.Second); !procfs.Ending(cmd.Process.Pid); time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the process does not end")
			}
		}
		if v := s.look(false); v.closing == 0 || !shieldFor(v).fin {
			t.Errorf("the death of a rank is let out: %+v", v)
		}
	})
}

// TestShieldGuards: a promoted connection ends when a rank closes it, and not when the rank dies.
func TestShieldGuards(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		pid, g := os.Getpid(), &guards{closed: []uint64{7}}
		s := NewShield(Ranks{
			Protected: func() bool { return true },
			Running:   func() map[job.Rank]int { return map[job.Rank]int{0: pid} },
			Exits:     func() []job.Exit { return nil },
			Phases:    func() map[job.Rank]pmi.Phase { return map[job.Rank]pmi.Phase{0: pmi.InMPI} },
		}, g, zerolog.Nop())
		if s.Update(); !g.on || len(g.closed) > 0 {
			t.Errorf("a rank that lives cannot close a connection: %+v", g)
		}
		pid, g.closed = math.MaxInt32, []uint64{8} // no process has that number
		if s.Update(); !g.on || len(g.closed) == 0 {
			t.Errorf("the death of a rank ends its connections: %+v", g)
		}
		if err := s.Finish(); err != nil || g.on {
			t.Errorf("guards outlast MPI_Finalize: %v", err)
		}
	})
}

// TestShieldGuardsWithoutPMI: under a launcher there are guards only on request, and they outlast a killed rank.
func TestShieldGuardsWithoutPMI(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		var exits []job.Exit
		g := &guards{}
		s := NewShield(Ranks{
			Protected: func() bool { return true },
			Running:   func() map[job.Rank]int { return nil },
			Exits:     func() []job.Exit { return exits },
			Phases:    func() map[job.Rank]pmi.Phase { return nil },
			Init:      os.Getpid,
		}, g, zerolog.Nop())
		if s.Update(); g.on {
			t.Error("guards that nobody asked for")
		}
		s.ranks.Guarded, g.closed = true, []uint64{7}
		if s.Update(); !g.on || len(g.closed) > 0 {
			t.Errorf("a process cannot close a connection: %+v", g)
		}
		exits, g.closed = []job.Exit{{Signal: int(syscall.SIGKILL)}}, []uint64{8}
		if s.Update(); len(g.closed) == 0 {
			t.Error("the death of a rank ends its connections")
		}
	})
}

// guards stand for those of promoted connections.
type guards struct {
	on     bool
	closed []uint64
}

func (g *guards) Closed() []uint64 { return g.closed }

func (g *guards) Guard(on bool) error {
	g.on = on
	return nil
}

func (g *guards) LetGo(closed []uint64) error {
	g.closed = g.closed[len(closed):]
	return nil
}

func loopback(t *testing.T) {
	t.Helper()
	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(lo)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// endArrives makes a connection, sends a word, ends it, and reports whether the
// other end hears of the end.
func endArrives(t *testing.T, reset bool) bool {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	near, err := net.Dial("tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = far.Close() }()
	if _, err := near.Write([]byte("word")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(far, make([]byte, 4)); err != nil {
		t.Fatalf("data does not pass: %v", err)
	}
	if reset {
		if err := near.(*net.TCPConn).SetLinger(0); err != nil {
			t.Fatal(err)
		}
	}
	if err := near.Close(); err != nil {
		t.Fatal(err)
	}
	// What the close sent is in the queue when it returns: there is no wire.
	_ = far.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	switch _, err = far.Read(make([]byte, 1)); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return false
	case errors.Is(err, io.EOF) && !reset, errors.Is(err, syscall.ECONNRESET) && reset:
		return true
	}
	t.Fatalf("the other end got %v", err)
	return false
}

func TestShieldDecision(t *testing.T) {
	for _, c := range []struct {
		v    shieldView
		want shieldState
	}{
		{shieldView{inMPI: true}, shieldState{}}, // nothing to go back to
		{shieldView{protected: true}, shieldState{ask: true}},
		{shieldView{protected: true, inMPI: true}, shieldState{rst: true, fin: true}},
		{shieldView{protected: true, inMPI: true, closing: 1}, shieldState{rst: true}},
		{shieldView{protected: true, inMPI: true, died: true, closing: 9}, shieldState{rst: true, fin: true}},
		{shieldView{protected: true, died: true}, shieldState{rst: true, fin: true}},
	} {
		if got := shieldFor(c.v); got != c.want {
			t.Errorf("%+v: %+v, want %+v", c.v, got, c.want)
		}
	}
}

// Lines of /proc/net/tcp: a listener, an idle connection, one being closed.
func TestClosingSockets(t *testing.T) {
	const text = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0A08090A:8AE7 00000000:0000 0A 00000000:00000001 00:00000000 00000000     0        0 11 1 0 100 0 0 10 0
   1: 0A08090A:8AE7 0B08090A:9000 01 00000000:00000000 00:00000000 00000000     0        0 12 1 0 20 4 0 10 -1
   2: 0A08090A:8AE9 0B08090A:9002 04 00000001:00000000 01:00000014 00000000     0        0 0 1 0 20 4 0 10 -1
   3: 0A08090A:8AEB 0A0200C0:9002 04 00000001:00000000 01:00000014 00000000     0        0 0 1 0 20 4 0 10 -1
`
	if n, half := closingSockets(procfs.ParseSockets(text)); n != 1 || half {
		t.Errorf("%d closing; half closed: %v", n, half)
	}
	if n, half := closingSockets(procfs.ParseSockets(strings.ReplaceAll(text, " 04 ", " 08 "))); n != 0 || !half {
		t.Errorf("%d closing; half closed: %v", n, half)
	}
}

func FuzzAnswers(f *testing.F) {
	f.Add([]byte("\x24\x00\x00\x00\x02\x00"))
	f.Fuzz(func(_ *testing.T, b []byte) {
		_, _ = nftAnswers(b)
		_, _ = packetID(b)
	})
}
