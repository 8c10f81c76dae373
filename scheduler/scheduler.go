package scheduler

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler/raftlog"
)

// ErrUnknownOutcome is in the chain of errors of Apply when the command may or may not be applied, now or
// later: leadership was lost or the deadline passed meanwhile. Commands may be repeated.
var ErrUnknownOutcome = errors.New("outcome not known")

// ErrNotLeader says that another node must be asked. Node is empty when none
// is known to lead.
type ErrNotLeader struct {
	Node job.NodeID
	Addr string // its raft address
}

// Error implements error.
func (e *ErrNotLeader) Error() string {
	if e.Node == "" {
		return "scheduler: no leader is known"
	}
	return "scheduler: the leader is " + string(e.Node)
}

// Config describes this node. Zero times get the defaults named here; they are long because ranks use all
// available processor time.
type Config struct {
	ID     job.NodeID
	Dir    string // LAM_STATE_DIR/NODE/raft; made with mode 0700
	Tmp    string // holds a copy of the snapshots while Dir is read-only; removed and recreated
	Stream Stream // owned by the Scheduler from New on
	Log    zerolog.Logger

	// Since is what Unseat returned, for a node that starts a new log in an existing cluster.
	Since Position

	// Lead runs while this node is the leader: from when it has applied
	// everything of earlier terms, until ctx ends because leadership was lost or
	// Run ends. It must return soon after that. May be nil.
	Lead func(ctx context.Context, term uint64)

	// Idle reports whether a change of leader would disturb no job now; nil means never.
	Idle func(ctx context.Context) bool

	// Silence asks another node for its Silence. nil: a lost leader is replaced only after
	// the time-outs below.
	Silence func(ctx context.Context, node job.NodeID) (time.Duration, error)

	// Late is called for a leader whose heartbeat is overdue, long before another one is elected. It must not
	// block. May be nil.
	Late func(NodeRef)

	// LeaderChanged is called when raft names another leader, or none. It must not block. May be nil.
	LeaderChanged func()

	// Rest sleeps for a few seconds at most while the cluster has no job, and reports whether it slept; nil
	// means never. It returns when ctx ends. A hanging disk is detected that much later.
	Rest func(ctx context.Context) bool

	Heartbeat     time.Duration // followers stand for election after this to twice this of silence; default 1200 ms
	Election      time.Duration // >= Heartbeat; default 1200 ms
	Lease         time.Duration // a leader without a majority steps down after this, <= Heartbeat; default 1 s
	ApplyTimeout  time.Duration // to hand a command to raft; default 5 s
	VoterInterval time.Duration // between checks of the voters; default 1 s

	SnapshotThreshold uint64 // entries between snapshots; default 2048
}

func (c *Config) defaults() {
	for _, d := range []struct {
		v *time.Duration
		d time.Duration
	}{
		{&c.Heartbeat, 1200 * time.Millisecond},
		{&c.Election, 1200 * time.Millisecond},
		{&c.Lease, time.Second},
		{&c.ApplyTimeout, 5 * time.Second},
		{&c.VoterInterval, time.Second},
	} {
		if *d.v == 0 {
			*d.v = d.d
		}
	}
	if c.Rest == nil {
		c.Rest = func(context.Context) bool { return false }
	}
	if c.SnapshotThreshold == 0 {
		c.SnapshotThreshold = 2048
	}
}

// Scheduler is a node's replica of the state. Its methods may be called by any
// number of goroutines; Run exactly once.
type Scheduler struct {
	cfg     Config
	log     zerolog.Logger
	fsm     *fsm
	store   *raftlog.Store
	trans   *raft.NetworkTransport
	hangUp  context.CancelFunc // ends the dials of trans
	witness *witness           // trans, as raft uses it
	raft    *raft.Raft
	confirm chan chan confirmation
	deposed chan struct{} // another node leads, and raft does not know yet

	contacts *contacts

	verifying <-chan error // raft's outstanding answer to serveConfirm, nil for none

	since atomic.Pointer[Position] // an entry that the log still lacks

	yielded time.Time // when this node last tried to yield; owned by keepVoters

	futures sync.WaitGroup

	mu       sync.Mutex // guards below
	stuck    map[job.NodeID]bool
	electors []Peer // see Electors
}

// Result is the outcome of a command.
type Result struct {
	State   *State   // after it
	Actions []Action // what followed from it
	refusal *apierror.Error
}

// pooled is how many connections to each other voter raft keeps.
const pooled = 3

// New opens the log and joins raft. A node that is neither bootstrapped nor
// added by a leader stays silent. Run must follow; it also releases what New
// opened.
//
// Expected errors: Dir cannot be used, or another process uses it.
func New(cfg Config) (*Scheduler, error) {
	cfg.defaults()
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("scheduler: %w", err)
	}
	if err := checkSnapshots(cfg.Dir); err != nil {
		return nil, fmt.Errorf("scheduler: %w", err)
	}
	since, err := noteSince(&cfg)
	if err != nil {
		return nil, fmt.Errorf("scheduler: %w", err)
	}
	log := cfg.Log.With().Str("component", "scheduler").Logger()
	out := logWriter{log}
	store, err := raftlog.Open(logFile(cfg.Dir))
	if err != nil {
		return nil, fmt.Errorf("scheduler: %w", err)
	}
	snaps, err := newSnapshots(cfg.Dir, cfg.Tmp, out)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("scheduler: snapshots: %w", err), store.Close())
	}
	s := &Scheduler{cfg: cfg, log: log, fsm: newFSM(log), store: store, confirm: make(chan chan confirmation), deposed: make(chan struct{}), stuck: map[job.NodeID]bool{}, contacts: newContacts()}
	s.since.Store(since)
	open, hangUp := context.WithCancel(context.Background())
	s.hangUp = hangUp
	s.trans = raft.NewNetworkTransport(layer{cfg.Stream, open}, pooled, cfg.Heartbeat+cfg.Election, out)
	s.witness = newWitness(s.trans, s.contacts.hear)
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(cfg.ID)
	rc.HeartbeatTimeout, rc.ElectionTimeout, rc.LeaderLeaseTimeout = cfg.Heartbeat, cfg.Election, cfg.Lease
	if since != nil {
		rc.HeartbeatTimeout, rc.ElectionTimeout = never, never
	}
	rc.SnapshotThreshold, rc.TrailingLogs = cfg.SnapshotThreshold, cfg.SnapshotThreshold/2
	rc.SnapshotInterval = 30 * time.Second
	// This is how late a quiet follower learns what is committed. The delay is harmless, as queries go to the
	// leader. With the default of 50 ms the leader wakes every voter 13 times a second, on cores that belong
	// to the ranks.
	rc.CommitTimeout = 250 * time.Millisecond
	rc.ShutdownOnRemove = false // a node that was replaced may be needed again
	rc.LogOutput, rc.LogLevel = out, "INFO"
	rc.NoLegacyTelemetry = true
	s.raft, err = raft.NewRaft(rc, s.fsm, store, store, snaps, s.witness)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("scheduler: start raft: %w", err), s.trans.Close(), store.Close())
	}
	s.raft.RegisterObserver(raft.NewObserver(nil, false, s.observe))
	return s, nil
}

// observe passes changes of the leader on. As a raft.FilterFn it rejects everything, since nobody reads a channel.
func (s *Scheduler) observe(o *raft.Observation) bool {
	if _, changed := o.Data.(raft.LeaderObservation); changed {
		s.contacts.changed.Broadcast()
		if s.cfg.LeaderChanged != nil {
			s.cfg.LeaderChanged()
		}
	}
	return false
}

func logFile(dir string) string { return filepath.Join(dir, "raft.db") }

// HasLog reports whether a directory has held a replica. If not, the node must ask for a seat (Unseat) before
// it calls New.
func HasLog(dir string) (bool, error) {
	_, err := os.Stat(logFile(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Bootstrap makes the voters of a new cluster known; every one of them calls
// it with the same list, and may do so again at every start: an existing log
// is left alone. Nodes that are not among them must not call it.
func (s *Scheduler) Bootstrap(voters []Peer) error {
	var c raft.Configuration
	for _, v := range voters {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(v.ID), Address: raft.ServerAddress(v.Addr)})
	}
	if err := s.raft.BootstrapCluster(c).Error(); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("scheduler: bootstrap: %w", err)
	}
	return nil
}

// Run serves until ctx ends, then closes everything and returns nil. It
// returns only when all its goroutines, Config.Lead included, have ended, unless the disk
// of the log hangs.
//
// Expected errors: those of closing the log; a disk that hangs.
func (s *Scheduler) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { s.serveConfirm(ctx) })
	wg.Go(func() { s.watchDisk(ctx) })
	wg.Go(func() { s.replaceLeader(ctx) })
	wg.Go(func() { s.pass(ctx) })
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.futures.Go(func() { s.serveRequests(serving) })
	s.lead(ctx)
	wg.Wait()
	s.sayGoodbye()
	over := make(chan error, 1)
	go func() { over <- s.close(stop) }()
	select {
	case err := <-over:
		return err
	case <-time.After(closeMax):
		return errHangs
	}
}

// closeMax bounds the shutdown of raft, which may wait for its disk.
const closeMax = 10 * time.Second

// errHangs is returned when raft does not end in time.
var errHangs = errors.New("scheduler: the log does not close, and was left as it is")

// close shuts down raft, then its connections, which may be writing to the log, and then the log.
func (s *Scheduler) close(stopServing func()) error {
	s.hangUp()
	err := s.raft.Shutdown().Error() // others may wait for an answer until then
	stopServing()
	s.futures.Wait()
	s.trans.CloseStreams()
	s.witness.awaitHeartbeats()
	return errors.Join(err, s.trans.Close(), s.store.Close())
}

// lead runs Config.Lead and keepVoters whenever this node leads.
func (s *Scheduler) lead(ctx context.Context) {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.deposed:
			if s.superseded() { // check again: this node may lead a later term by now
				stop()
				stop = func() {}
			}
		case leader := <-s.raft.LeaderCh():
			stop()
			stop = func() {}
			if !leader {
				continue
			}
			sub, cancel := context.WithCancelCause(ctx)
			var wg sync.WaitGroup
			wg.Go(func() { s.leadTerm(sub) })
			stop = func() {
				cancel(errors.New("leadership lost"))
				wg.Wait()
			}
		}
	}
}

func (s *Scheduler) leadTerm(ctx context.Context) {
	for { // a busy disk may take long for the first entry
		err := s.wait(ctx, s.raft.Barrier(s.cfg.ApplyTimeout))
		if err == nil {
			break
		}
		s.log.Warn().Err(err).Msg("leadership has not begun")
		select {
		case <-ctx.Done():
		case <-time.After(heartbeatLook): // raft may refuse at once
		}
		if ctx.Err() != nil || s.raft.State() != raft.Leader {
			return
		}
	}
	term := s.raft.CurrentTerm()
	if s.raft.State() != raft.Leader {
		return
	}
	s.log.Info().Uint64("term", term).Msg("this node leads")
	electors, err := s.voters()
	if err != nil {
		return
	}
	s.mu.Lock()
	clear(s.stuck) // stuck nodes will report again
	s.electors = electors
	s.mu.Unlock()
	s.contacts.note(term) // before the voters change: this node may be the only overlap of the next majority with former ones
	var wg sync.WaitGroup
	wg.Go(func() { s.keepVoters(ctx) })
	if s.cfg.Lead != nil {
		s.cfg.Lead(ctx, term)
	}
	wg.Wait()
	s.log.Info().Uint64("term", term).Msg("this node leads no more")
}

// Apply puts a command into the log and returns what followed from it, once it
// is applied here. AtMS is set to the wall clock unless given.
//
// Expected errors: *apierror.Error (Result is valid then), *ErrNotLeader,
// ErrUnknownOutcome.
func (s *Scheduler) Apply(ctx context.Context, c Command) (Result, error) {
	if c.AtMS == 0 {
		c.AtMS = time.Now().UnixMilli()
	}
	raw, err := json.Marshal(c)
	if err != nil {
		return Result{}, fmt.Errorf("scheduler: apply: %w", err)
	}
	f := s.raft.Apply(raw, s.cfg.ApplyTimeout)
	if err := s.wait(ctx, f); err != nil {
		return Result{}, fmt.Errorf("scheduler: apply: %w", s.leaderError(err))
	}
	res, ok := f.Response().(Result)
	if !ok {
		return Result{}, fmt.Errorf("scheduler: apply: answer of type %T", f.Response())
	}
	if res.refusal != nil {
		return res, res.refusal
	}
	return res, nil
}

// leaderError turns raft's errors into those of this package.
func (s *Scheduler) leaderError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		addr, id := s.raft.LeaderWithID()
		if job.NodeID(id) == s.cfg.ID {
			return &ErrNotLeader{}
		}
		return &ErrNotLeader{Node: job.NodeID(id), Addr: string(addr)}
	}
	return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
}

// wait waits for a future, as long as ctx allows. A leader does not doze meanwhile.
func (s *Scheduler) wait(ctx context.Context, f raft.Future) error {
	defer s.witness.sleeper.rouse()()
	done := make(chan error, 1)
	s.futures.Go(func() { done <- f.Error() }) // ends when raft answers or shuts down
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// State returns the state as this node knows it: complete on the leader,
// possibly old elsewhere. It is shared and must not be written to.
func (s *Scheduler) State() *State { return s.fsm.state.Load() }

// Watch starts a watch of the updates after the call.
func (s *Scheduler) Watch() *Watcher { return s.fsm.hub.add() }

// Leadership is who leads, as far as this node knows.
type Leadership struct {
	Node job.NodeID // "" when not known
	Addr string     // its raft address
	Term uint64
	Self bool
}

// Leader returns who leads, as far as this node knows.
func (s *Scheduler) Leader() Leadership {
	self, term := s.raft.State() == raft.Leader, s.raft.CurrentTerm()
	if self && s.witness.over(term) || !self && s.Stuck() {
		return Leadership{Term: term} // raft waits for its disk: what it knows may be old
	}
	addr, id := s.raft.LeaderWithID()
	return Leadership{Node: job.NodeID(id), Addr: string(addr), Term: term, Self: self}
}

// Voters returns the voters of raft as this node knows them.
//
// Expected errors: the Scheduler was closed.
func (s *Scheduler) Voters() ([]Peer, error) { return s.voters() }
