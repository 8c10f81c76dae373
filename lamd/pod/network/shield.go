package network

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/pmi"
)

// Look is how often a shield looks at the ranks.
const Look = 500 * time.Millisecond

// Shield hides the death of a rank from the other ranks of the job.
//
// When a process is killed, the kernel ends its connections, and MPICH in the ranks at the other ends aborts the job, or
// crashes, within milliseconds. So from the first checkpoint on, the supervisor holds a duplicate of each connection, its
// guard. It drops the guard of a connection that a living rank has closed, and all at the end of MPI_Finalize, where a rank
// may wait for just that (package pmi). Safe for concurrent use.
type Shield struct {
	ranks  Ranks
	guards Guards
	log    zerolog.Logger

	mu       sync.Mutex // guards below
	finished bool       // MPI_Finalize: the shield stays down
}

// Ranks is what a shield asks about the ranks of its pod. No lock is held.
type Ranks struct {
	Protected func() bool                   // there is an epoch to go back to
	Running   func() map[job.Rank]int       // their process numbers
	Exits     func() []job.Exit             // of those that have ended
	Phases    func() map[job.Rank]pmi.Phase // where they are in MPI
	Init      func() int                    // the process number of pod-init
}

// Guards keep connections from ending with their ranks, as socket.Hosted does.
type Guards interface {
	Guard(on bool) error
	Closed() []uint64
	LetGo(closed []uint64) error
}

// NewShield returns a shield that is down.
func NewShield(ranks Ranks, guards Guards, log zerolog.Logger) *Shield {
	return &Shield{ranks: ranks, guards: guards, log: log}
}

// Run updates the shield until ctx ends.
func (s *Shield) Run(ctx context.Context) error {
	for range wait.AlignedTicks(ctx, Look) {
		s.Update()
	}
	return ctx.Err()
}

// headStart is how long a launcher's daemon gets to report the end of a process before the peers of
// that process notice. In Open MPI 5 the peers abort at once, and a launcher that learns of their
// abort first exits with their status: the job would fail instead of being recovered.
const headStart = 250 * time.Millisecond

// endKnown bounds the wait for the exit status of a rank. After that the rank counts as not killed:
// a connection that ends costs a rebuild at worst, while one that stays open may hang the job.
const endKnown = time.Second

// killed reports whether pod-init or a rank was killed, so that the pod is lost. A process
// is marked as ending before its connections are closed, and pod-init before the kernel
// kills the others.
func (s *Shield) killed() bool {
	for begin := time.Now(); ; time.Sleep(time.Millisecond) {
		ending := slices.ContainsFunc(slices.Collect(maps.Values(s.ranks.Running())), procfs.Ending)
		if procfs.Ending(s.ranks.Init()) || slices.ContainsFunc(s.ranks.Exits(), func(x job.Exit) bool { return x.Signal == int(unix.SIGKILL) }) {
			return true
		}
		if !ending || time.Since(begin) > endKnown {
			return false
		}
	}
}

// Update re-evaluates the shield. Besides every Look, it is called right after a commit and before a
// release: from then on the job must survive the death of a rank.
func (s *Shield) Update() {
	closed := s.guards.Closed() // before the ranks are looked at: a rank is marked as ending before its connections close
	err := s.Raise()
	if len(closed) > 0 && (!s.ranks.Protected() || !s.hasDeath()) {
		err = errors.Join(err, s.guards.LetGo(closed))
	}
	if err != nil {
		s.log.Warn().Err(err).Msg("no shield: the death of a rank may end others before they can be rolled back")
	}
}

// Raise turns the guards on if the job is protected. It precedes a freeze, in which existing connections get theirs.
//
// Expected errors: those of the kernel.
func (s *Shield) Raise() error {
	protected := s.ranks.Protected()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.finished {
		return nil
	}
	return s.guards.Guard(protected)
}

// hasDeath reports whether closed connections may be those of a rank that has died.
func (s *Shield) hasDeath() bool {
	running := s.ranks.Running() // first, as a killed rank leaves this list some time before its exit is known
	var ended []job.Rank
	for r, pid := range running {
		if procfs.Ending(pid) {
			ended = append(ended, r)
		}
	}
	for _, x := range s.ranks.Exits() {
		ended = append(ended, x.Rank)
	}
	phases := s.ranks.Phases()
	if slices.ContainsFunc(ended, func(r job.Rank) bool { return phases[r] == pmi.InMPI || phases[r] == pmi.Aborted }) {
		return true
	}
	for r := range running {
		if phases[r] == pmi.InMPI {
			return false
		}
	}
	time.Sleep(headStart) // no rank speaks PMI, so only its launcher knows
	return s.killed()
}

// Finish lowers the shield for the end of MPI_Finalize.
//
// Expected errors: those of the kernel.
func (s *Shield) Finish() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = true
	return s.guards.Guard(false)
}

// Again allows the shield after a rollback.
func (s *Shield) Again() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = false
}
