package network

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/mpi/pmi"
)

const (
	shieldTable = "lam_shield"
	// Look is how often a shield looks at the ranks.
	Look = 500 * time.Millisecond
)

// shieldState is what is in force.
type shieldState struct {
	rst bool // RST is dropped
	fin bool // FIN is dropped
	ask bool // both wait for a verdict instead
}

// shieldView is what the decision depends on.
type shieldView struct {
	protected bool // there is an epoch to go back to
	inMPI     bool // a rank is inside MPI
	died      bool // a rank has ended, or is ending, without having finalized
	closing   int  // closed sockets whose FIN is not acknowledged
}

// shieldFor decides what is to be in force. It is pure.
func shieldFor(v shieldView) shieldState {
	if !v.protected || !v.inMPI && !v.died {
		return shieldState{ask: v.protected}
	}
	return shieldState{rst: true, fin: v.died || v.closing == 0}
}

// Shield hides the death of a rank from the other ranks of the job.
//
// When a process is killed, the kernel ends its connections with FIN or RST,
// and MPICH in the ranks at the other ends aborts the job, or crashes, within
// milliseconds (seen: "Endpoint timeout" in a send, SIGSEGV in Alltoallv).
// Without those packets the others wait, which is what a recovery needs. So
// from the first checkpoint on the pod does not let them out:
//
//   - RST never;
//   - FIN, except while a connection is being closed by a rank that lives. UCX
//     does so with one of two connections that crossed each other, mostly
//     before the first checkpoint. Such a close leaves a socket in the kernel
//     whose FIN is not acknowledged; the shield sees it within Look, and lets
//     its next retransmission out.
//
// At the end of MPI_Finalize both are let out again: a rank may be waiting for exactly these packets
// (package pmi, the hang in MPI_Finalize).
//
// Where no rank speaks PMI, as under the job's own launcher, programs close connections all the time
// and wait for the other end to notice. In such a pod each FIN and RST waits in a kernel queue, and
// the shield lets it out at once, unless a rank or pod-init was killed. Without the supervisor none
// gets out.
//
// Connections to the outside of the job are not shielded: their peers must see them end.
//
// Promoted connections pass no rules of the pod. Their guards (socket.Streams.Guard) follow the
// same decisions, but last no longer than the supervisor. Without PMI there are guards only if
// Ranks.Guarded says so, as they delay every close.
//
// The rules are nftables' in the pod's own network namespace, which S owns, so
// that they need no root and still hold when supervisor and ranks die at once.
// A pod that is ended by order is cut off first. On a kernel without nftables
// the pod runs without a shield, and says so. Safe for concurrent use.
type Shield struct {
	ranks  Ranks
	guards Guards
	log    zerolog.Logger
	opened chan *queue // capacity 1: for Run

	closings closings

	mu       sync.Mutex // guards below, and the kernel's tables
	now      shieldState
	finished bool // MPI_Finalize: the shield stays down
	broken   bool // the kernel has no nftables: logged once, not tried again
	queued   bool // the queue was opened
	noQueue  bool // the kernel has no queue: also logged once
}

// Ranks is what a shield asks about the ranks of its pod. No lock is held.
type Ranks struct {
	Protected func() bool                   // there is an epoch to go back to
	Running   func() map[job.Rank]int       // their process numbers
	Exits     func() []job.Exit             // of those that have ended
	Phases    func() map[job.Rank]pmi.Phase // where they are in MPI
	Init      func() int                    // the process number of pod-init
	Mourns    func() bool                   // a launcher may be about to learn that a process has ended
	Guarded   bool                          // promoted connections have guards even where no rank speaks PMI
	NoRules   bool                          // the pod has no network namespace, and so only guards
}

// Guards keep promoted connections from ending with their ranks, as socket.Streams do.
type Guards interface {
	Guard(on bool) error
	Closed() []uint64
	LetGo(closed []uint64) error
}

// NewShield returns a shield that is down.
func NewShield(ranks Ranks, guards Guards, log zerolog.Logger) *Shield {
	return &Shield{ranks: ranks, guards: guards, log: log, opened: make(chan *queue, 1), broken: ranks.NoRules, noQueue: ranks.NoRules}
}

// Run updates the shield, and gives its verdicts, until ctx ends.
func (s *Shield) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for {
		select {
		case <-ctx.Done():
			return cmp.Or(g.Wait(), ctx.Err())
		case q := <-s.opened:
			g.Go(func() error { return q.serve(ctx, s.keep) })
		case <-time.After(wait.UntilTick(Look)):
			s.Update()
		}
	}
}

// headStart is how long a launcher's daemon gets to report the end of a process before the peers of
// that process notice. In Open MPI 5 the peers abort at once, and a launcher that learns of their
// abort first exits with their status: the job would fail instead of being recovered.
const headStart = 250 * time.Millisecond

// keep reports whether the queued FINs and RSTs must be dropped.
func (s *Shield) keep() bool {
	if s.ranks.Mourns() {
		time.Sleep(headStart)
	}
	return s.killed()
}

// endKnown bounds the wait for the exit status of a rank. After that the rank counts as not killed:
// a FIN or RST that is let out costs a rebuild at worst, while one that is dropped may hang the job.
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
	closed := s.guards.Closed() // before the ranks are checked, like the closing sockets in look
	v := s.look(len(closed) > 0)
	want := shieldFor(v)
	err := s.set(want)
	if want.ask && s.ranks.Guarded && len(closed) > 0 {
		time.Sleep(headStart)
		v.died = s.killed()
	}
	if !v.died {
		err = errors.Join(err, s.guards.LetGo(closed))
	}
	if err != nil {
		s.log.Warn().Err(err).Msg("no shield: the death of a rank may end others before they can be rolled back")
	}
}

// set puts a decision in force.
func (s *Shield) set(want shieldState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.finished {
		return nil
	}
	guard := want.rst || want.ask && s.ranks.Guarded
	var err error
	if want.ask && !s.noQueue {
		err = s.change(want)
		s.noQueue = err != nil
	}
	want.ask = want.ask && !s.noQueue
	if !s.broken {
		failed := s.change(want)
		s.broken, err = failed != nil, cmp.Or(failed, err)
	}
	return errors.Join(err, s.guards.Guard(guard))
}

// Finish lowers the shield for the end of MPI_Finalize.
//
// Expected errors: those of the kernel.
func (s *Shield) Finish() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = true
	return errors.Join(s.change(shieldState{}), s.guards.Guard(false))
}

// Again allows the shield after a rollback.
func (s *Shield) Again() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = false
}

// change takes the kernel's rules from the current state to want. Precondition: mu is held.
func (s *Shield) change(want shieldState) error {
	if s.now == want {
		return nil
	}
	var err error
	switch flags := want.flags(); {
	case want.ask:
		err = s.ask()
	case flags != 0:
		err = dropFlags(shieldTable, flags)
	default:
		err = passAgain(shieldTable)
	}
	if err == nil {
		s.now = want
	}
	return err
}

// ask queues FINs and RSTs for a verdict by Run. Precondition: mu is held.
func (s *Shield) ask() error {
	if !s.queued {
		q, err := openQueue()
		if err != nil {
			return err
		}
		s.queued = true
		s.opened <- q
	}
	return queueEnds(shieldTable)
}

// flags returns the TCP flags whose segments are dropped.
func (s shieldState) flags() byte {
	var f byte
	if s.rst {
		f |= tcpRST
	}
	if s.fin {
		f |= tcpFIN
	}
	return f
}

// look gathers what shieldFor needs. closed means that promoted connections were closed.
func (s *Shield) look(closed bool) shieldView {
	v := shieldView{protected: s.ranks.Protected()}
	if !v.protected {
		return v
	}
	// List the running ranks first: the connections of a killed rank are closed some time before its
	// end is known, and would look like those of a live rank.
	running := s.ranks.Running()
	if !s.ranks.NoRules {
		v.closing = s.closings.count()
	}
	var ended []job.Rank
	for r, pid := range running {
		if (closed || v.closing > 0) && procfs.Ending(pid) {
			ended = append(ended, r)
		}
	}
	for _, x := range s.ranks.Exits() {
		ended = append(ended, x.Rank)
	}
	phases := s.ranks.Phases()
	for _, r := range ended {
		v.died = v.died || phases[r] == pmi.InMPI || phases[r] == pmi.Aborted
	}
	for r := range running {
		v.inMPI = v.inMPI || phases[r] == pmi.InMPI
	}
	return v
}

// closingSockets counts the sockets in states FIN_WAIT1, LAST_ACK and CLOSING of /proc/net/tcp
// (proc_pid_net(5)), except those with an end outside of the job. half means that the peer of some
// socket has closed (CLOSE_WAIT).
func closingSockets(all []procfs.Socket) (n int, half bool) {
	for _, s := range all {
		closing := s.State == unix.BPF_TCP_FIN_WAIT1 || s.State == unix.BPF_TCP_LAST_ACK || s.State == unix.BPF_TCP_CLOSING
		if closing && network(s.Local) == network(s.Remote) {
			n++
		}
		half = half || s.State == unix.BPF_TCP_CLOSE_WAIT
	}
	return n, half
}

// network returns the prefix of an address of /proc/net/tcp, "0201800A:1F90" for
// 10.128.1.2:8080: as many bits as nodelink.PrefixBits.
func network(address string) string {
	const hexDigits = 8
	if len(address) < hexDigits {
		return ""
	}
	return address[hexDigits-nodelink.PrefixBits/4 : hexDigits]
}
