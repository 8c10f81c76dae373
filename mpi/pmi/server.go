package pmi

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/job"
)

// Others are the other pods of the job.
type Others interface {
	// Meet returns the puts of all pods once barrier b.Seq is complete. It is
	// called again with the same b after an error, until ctx ends.
	Meet(ctx context.Context, b Barrier) (map[string]string, error)
}

// Prober looks at the sockets of ranks.
type Prober interface {
	// Unread reports whether one of the ranks has unread bytes in an
	// established TCP connection.
	Unread(ctx context.Context, ranks []job.Rank) (bool, error)
}

// Listener is notified of the ranks' progress. Its methods are called with the server's lock held: they must
// not call the Server, and must not block.
type Listener interface {
	// Phase says that a rank entered a phase.
	Phase(r job.Rank, p Phase)
	// Met says that the ranks know each other's addresses: they connect now, and
	// MPI_Init ends.
	Met()
	// Final says that ranks are about to close their connections at the end of MPI_Finalize; they do so after
	// Final has returned.
	Final()
	// Abort says that a rank called MPI_Abort, or broke the protocol (err).
	Abort(r job.Rank, code int, text string, err error)
}

// Config is what a Server needs. All fields are required.
type Config struct {
	KVSName string           // name of the key-value space, the same in all pods
	Mapping string           // value of PMI_process_mapping, see Mapping
	Size    int              // ranks of the job
	Local   []job.Rank       // ranks of this pod
	AppNum  map[job.Rank]int // of local ranks whose program is not the first
	Others  Others
	Prober  Prober
	Events  Listener
	Log     zerolog.Logger

	// Recall, which is optional, says that Others also answer any completed barrier, without a new arrival of the
	// other pods. Export then leaves their puts out.
	Recall bool

	// BeforeResume, which is optional, is called before a paused server continues. It must not call the server.
	BeforeResume func()
}

// Pauses of the driver.
const (
	tickEvery    = 100 * time.Millisecond
	barrierRetry = 100 * time.Millisecond
)

// Server serves the ranks of one pod. All methods are safe for concurrent use.
//
// Lock order: mu is the only lock. While paused, nothing is read, answered or
// counted; Export and Import need a paused server.
type Server struct {
	cfg   Config
	start time.Time

	conns map[job.Rank]*conn // the map does not change after New; its conns are guarded

	waits chan struct{} // wakes tick: a rank waits in a barrier

	mu          sync.Mutex // guards all below
	resumed     *sync.Cond // signalled when paused is cleared or closed is set
	state       State
	gone        []job.Rank // ended while the server was paused
	answered    time.Time  // when a rank last got a reply; zero if none did
	paused      bool
	closed      bool
	imported    bool            // OnRestore is due at Resume
	lacksKeys   bool            // state.KVS lacks the puts of the imported barriers
	recalling   bool            // they are being fetched
	probing     bool            // a probe of the sockets is under way
	barriers    context.Context //nolint:containedctx // of all outstanding barriers
	endBarriers context.CancelFunc
	wg          sync.WaitGroup // barriers and probes
}

// New returns a server whose ranks have sent nothing yet. RankEnd gives each its descriptor; Run serves them.
func New(cfg Config) (*Server, error) {
	s := &Server{cfg: cfg, start: time.Now(), conns: map[job.Rank]*conn{}, waits: make(chan struct{}, 1)}
	s.state = NewState(cfg.KVSName, cfg.Mapping, cfg.Size, cfg.Local)
	for r, n := range cfg.AppNum {
		if st := s.state.Ranks[r]; st != nil {
			st.App = n
		}
	}
	s.resumed = sync.NewCond(&s.mu)
	s.barriers, s.endBarriers = context.WithCancel(context.Background()) // ends with Run, or with Import
	for _, r := range cfg.Local {
		c, err := newConn(r)
		if err != nil {
			for _, o := range s.conns {
				o.close()
			}
			return nil, fmt.Errorf("pmi: rank %d: %w", r, err)
		}
		s.conns[r] = c
	}
	return s, nil
}

// RankEnd returns the descriptor that rank r inherits as PMI_FD, nil for a rank of another pod. The server
// keeps ownership: duplicate it, do not close it.
func (s *Server) RankEnd(r job.Rank) *os.File {
	if c := s.conns[r]; c != nil {
		return c.rank
	}
	return nil
}

// now is the driver's monotonic clock.
func (s *Server) now() time.Duration { return time.Since(s.start) }

// Run serves all ranks until ctx ends, and closes every descriptor then.
//
// Expected errors: ctx.Err().
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	s.mu.Lock()
	for _, c := range s.conns {
		g.Go(func() error { s.read(c); return nil })
	}
	s.mu.Unlock()
	g.Go(func() error {
		<-ctx.Done()
		s.mu.Lock()
		s.closed = true
		s.endBarriers()
		s.resumed.Broadcast()
		s.mu.Unlock()
		for _, c := range s.conns { // not changed after New
			c.close()
		}
		return ctx.Err()
	})
	g.Go(func() error { return s.tick(ctx) })
	err := g.Wait()
	s.wg.Wait()
	return err
}

// tick lets time pass for the core while a rank waits in a barrier. Otherwise it
// sleeps, to leave the CPU to the ranks.
func (s *Server) tick(ctx context.Context) error {
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.waits:
		case <-t.C:
		}
		s.mu.Lock()
		waiting := len(s.state.waiting()) > 0
		if waiting && !s.paused && !s.closed {
			s.step(OnTick{Now: s.now()})
		}
		s.mu.Unlock()
		if waiting {
			t.Reset(tickEvery)
		}
	}
}

// await waits until the server is not paused. It reports false when it is
// closed. Precondition: mu is held.
func (s *Server) await() bool {
	for s.paused && !s.closed {
		s.resumed.Wait()
	}
	return !s.closed
}

// read takes bytes of one rank until its socket is closed.
func (s *Server) read(c *conn) {
	for {
		var failed error
		err := c.wait(func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			if !s.await() {
				failed = os.ErrClosed
				return true
			}
			var again bool
			again, failed = c.fill()
			s.consume(c)
			return again
		})
		if err == nil {
			err = failed
		}
		if err != nil {
			s.cfg.Log.Debug().Err(err).Int("rank", int(c.id)).Msg("pmi connection ended")
			return
		}
	}
}

// consume steps through the complete lines of a rank. Precondition: mu held.
func (s *Server) consume(c *conn) {
	for {
		if s.lacksKeys && needsKeys(c.in) {
			s.startRecall()
			break
		}
		line, ok := c.line()
		if !ok {
			break
		}
		s.step(OnLine{Rank: c.id, Line: line, Now: s.now()})
	}
	if len(c.in) > MaxLine && !c.broken {
		c.broken = true
		s.cfg.Events.Abort(c.id, 1, "", fmt.Errorf("%w: rank %d: line too long", ErrProtocol, c.id))
	}
	if c.broken {
		c.in = nil
	}
}

// step runs the core and carries its actions out. Precondition: mu held.
func (s *Server) step(e Event) {
	next, actions := Step(s.state, e)
	s.state = next
	if _, tick := e.(OnTick); !tick && len(next.waiting()) > 0 {
		select {
		case s.waits <- struct{}{}:
		default: // tick is awake
		}
	}
	for _, a := range actions {
		switch a := a.(type) {
		case DoReply:
			s.answered = time.Now()
			if err := s.conns[a.Rank].reply(a.Text); err != nil {
				s.cfg.Log.Warn().Err(err).Int("rank", int(a.Rank)).Msg("pmi answer not delivered")
			}
		case DoBarrier:
			if a.Barrier.Early {
				s.cfg.Log.Info().Int("seq", a.Barrier.Seq).Msg("a rank waits for answers of ranks in MPI_Finalize; its barrier is completed early")
			}
			s.wg.Add(1)
			go s.barrier(s.barriers, a.Barrier)
		case DoProbe:
			if !s.probing {
				s.probing = true
				s.wg.Add(1)
				go s.probe(s.barriers, a)
			}
		case DoPhase:
			s.cfg.Events.Phase(a.Rank, a.Phase)
		case DoMet:
			s.cfg.Events.Met()
		case DoFinal:
			s.cfg.Events.Final()
		case DoAbort:
			if a.Err != nil {
				s.conns[a.Rank].broken = true
			}
			s.cfg.Events.Abort(a.Rank, a.Code, a.Text, a.Err)
		}
	}
}

// barrier carries one barrier out.
func (s *Server) barrier(ctx context.Context, f Barrier) {
	defer s.wg.Done()
	puts := s.meet(ctx, f)
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() == nil && s.await() && ctx.Err() == nil {
		s.step(OnBarrier{Seq: f.Seq, Puts: puts})
	}
}

// meet repeats a request to the others until that succeeds or ctx ends.
func (s *Server) meet(ctx context.Context, f Barrier) map[string]string {
	for ctx.Err() == nil {
		puts, err := s.cfg.Others.Meet(ctx, f)
		if err == nil {
			return puts
		}
		s.cfg.Log.Debug().Err(err).Int("seq", f.Seq).Msg("barrier not complete; asking again")
		select {
		case <-ctx.Done():
		case <-time.After(barrierRetry):
		}
	}
	return nil
}

// probe looks at the sockets of waiting ranks once.
func (s *Server) probe(ctx context.Context, p DoProbe) {
	defer s.wg.Done()
	unread, err := s.cfg.Prober.Unread(ctx, p.Ranks)
	if err != nil {
		s.cfg.Log.Warn().Err(err).Msg("cannot look at the sockets of waiting ranks")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.probing = false
	if err == nil && s.await() && ctx.Err() == nil {
		s.step(OnProbe{Seq: p.Seq, Unread: unread})
	}
}

// Gone says that the process of rank r has ended. A paused server records this at Resume, or discards it if
// an Import comes first.
func (s *Server) Gone(r job.Rank) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
	case s.paused:
		s.gone = append(s.gone, r)
	default:
		s.step(OnGone{Rank: r})
	}
}

// Phases returns how far each rank is.
func (s *Server) Phases() map[job.Rank]Phase {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[job.Rank]Phase, len(s.state.Ranks))
	for r, st := range s.state.Ranks {
		out[r] = st.Phase
	}
	return out
}

// Met reports whether the ranks know each other's addresses.
func (s *Server) Met() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Met > 0
}

// Idle reports whether no rank has been answered for d, and none depends on another pod to go on. That is the
// only sign of the end of MPI_Init where Met stays false: MPICH 5 exchanges no addresses within one node.
func (s *Server) Idle(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.answered) >= d && !s.state.needsOtherPods()
}

// Leaving reports which ranks are in MPI_Finalize: they have entered a barrier after
// the one at which the ranks met.
func (s *Server) Leaving() map[job.Rank]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[job.Rank]bool, len(s.state.Ranks))
	for r, st := range s.state.Ranks {
		out[r] = s.state.Met > 0 && st.Arrived > s.state.Met
	}
	return out
}

// Barriers returns every barrier at which this pod has arrived, oldest first, for a
// new leader that does not know them.
func (s *Server) Barriers() []Barrier {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.barriers()
}

// locals returns the ranks of the pod, ascending. Precondition: mu held.
func (s *Server) locals() []job.Rank { return slices.Sorted(maps.Keys(s.conns)) }
