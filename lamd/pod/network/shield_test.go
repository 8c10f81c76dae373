package network

import (
	"math"
	"os"
	"syscall"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
)

func ranksOf(pid *int, exits *[]job.Exit, phase pmi.Phase) Ranks {
	return Ranks{
		Protected: func() bool { return true },
		Running:   func() map[job.Rank]int { return map[job.Rank]int{0: *pid} },
		Exits:     func() []job.Exit { return *exits },
		Phases:    func() map[job.Rank]pmi.Phase { return map[job.Rank]pmi.Phase{0: phase} },
		Init:      os.Getpid,
	}
}

// A connection ends when a rank closes it, and not when the rank dies.
func TestShieldGuards(t *testing.T) {
	pid, g := os.Getpid(), &guards{closed: []uint64{7}}
	s := NewShield(ranksOf(&pid, new([]job.Exit), pmi.InMPI), g, zerolog.Nop())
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
}

// Under a launcher guards outlast a killed rank.
func TestShieldGuardsWithoutPMI(t *testing.T) {
	var exits []job.Exit
	var phase pmi.Phase
	pid, g := os.Getpid(), &guards{closed: []uint64{7}}
	s := NewShield(ranksOf(&pid, &exits, phase), g, zerolog.Nop())
	if s.Update(); !g.on || len(g.closed) > 0 {
		t.Errorf("a process cannot close a connection: %+v", g)
	}
	exits, g.closed = []job.Exit{{Signal: int(syscall.SIGKILL)}}, []uint64{8}
	if s.Update(); len(g.closed) == 0 {
		t.Error("the death of a rank ends its connections")
	}
}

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
