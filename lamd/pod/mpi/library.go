package mpi

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/pmi"
)

// Config is what a Library needs. All fields are required.
type Config struct {
	Pod     podapi.PodSpec
	Lamd    string                  // socket of the node's lamd
	Header  func() podapi.Header    // of the newest incarnation
	Running func() map[job.Rank]int // process numbers of the ranks that run
	Events  Events
	Log     zerolog.Logger
}

// Events receives the MPI events of the ranks. Its methods are called with a lock of the Library
// held: they must not call the Library, and must not block.
type Events interface {
	// Ready says that MPI_Init of the job is about to end.
	Ready()
	// Final says that ranks are about to close their connections at the end of
	// MPI_Finalize; they do so when it has returned.
	Final()
	// Abort says that a rank called MPI_Abort, or broke the PMI protocol.
	Abort(r job.Rank, code int, text string)
	// Unserved says that a rank uses a library that does not find the other ranks.
	Unserved(r job.Rank, text string)
}

// Library is the MPI library of a pod's ranks. Safe for concurrent use.
type Library struct {
	*pmi.Server
	cfg    Config
	others *others

	mu       sync.Mutex // guards below
	meshFrom time.Time  // when the ranks began to connect, if that was in this pod
}

// New returns the library of ranks that have not started.
func New(cfg Config) (*Library, error) {
	p := &cfg.Pod
	l := &Library{cfg: cfg, others: &others{client: podapi.Client(cfg.Lamd), header: cfg.Header, pod: p.Placement.Pod}}
	l.others.adoptIncarnation()
	apps := map[job.Rank]int{}
	for _, r := range p.Placement.Ranks {
		_, apps[r] = p.Spec.Program(r)
	}
	var err error
	l.Server, err = pmi.New(pmi.Config{
		KVSName: "lam_" + p.Job.String(), Mapping: pmi.Mapping(p.Layout), Size: p.Spec.Ranks, Local: p.Placement.Ranks, AppNum: apps,
		Others: l.others, Recall: true, BeforeResume: l.others.adoptIncarnation,
		Prober: prober{cfg.Running}, Events: listener{l}, Log: cfg.Log.With().Str("component", "pmi").Logger(),
	})
	return l, err
}

// Run serves the ranks until ctx ends.
func (l *Library) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return l.Server.Run(ctx) })
	g.Go(func() error { return l.watchForeign(ctx) })
	return g.Wait()
}

// Barriers lists every barrier at which the pod arrived.
func (l *Library) Barriers() []podapi.Barrier {
	out := []podapi.Barrier{}
	for _, x := range l.Server.Barriers() {
		out = append(out, l.others.message(x))
	}
	return out
}

// listener takes what the PMI server reports of the ranks.
type listener struct{ l *Library }

// Phase implements pmi.Listener.
func (e listener) Phase(r job.Rank, ph pmi.Phase) {
	e.l.cfg.Log.Debug().Int("rank", int(r)).Str("phase", string(ph)).Msg("pmi")
}

// Met implements pmi.Listener.
func (e listener) Met() {
	e.l.mu.Lock()
	e.l.meshFrom = time.Now()
	e.l.mu.Unlock()
	e.l.cfg.Events.Ready()
}

// Final implements pmi.Listener.
func (e listener) Final() { e.l.cfg.Events.Final() }

// Abort implements pmi.Listener.
func (e listener) Abort(r job.Rank, code int, text string, err error) {
	if errors.Is(err, pmi.ErrVersion) {
		e.l.unserved(r, fmt.Sprintf("an MPI library for %v", err))
		return
	}
	if err != nil {
		text = err.Error()
	}
	e.l.cfg.Events.Abort(r, code, text)
}

// unserved reports a rank whose library does not find the others.
func (l *Library) unserved(r job.Rank, library string) {
	l.cfg.Events.Unserved(r, fmt.Sprintf("rank %d uses %s", r, mpilib.Refusal(library)))
}
