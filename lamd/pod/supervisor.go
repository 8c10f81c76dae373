package pod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/engine"
	"github.com/lampause/lampause/engine/callbacks"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/logfile"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/governor"
	"github.com/lampause/lampause/lamd/peer/liveness"
	"github.com/lampause/lampause/lamd/pod/fabric"
	"github.com/lampause/lampause/lamd/pod/files"
	"github.com/lampause/lampause/lamd/pod/hostnet"
	"github.com/lampause/lampause/lamd/pod/internal/directory"
	"github.com/lampause/lampause/lamd/pod/launch"
	"github.com/lampause/lampause/lamd/pod/lease"
	"github.com/lampause/lampause/lamd/pod/mpi"
	"github.com/lampause/lampause/lamd/pod/network"
	"github.com/lampause/lampause/lamd/pod/phase"
	"github.com/lampause/lampause/lamd/pod/podengine"
	"github.com/lampause/lampause/lamd/pod/record"
	"github.com/lampause/lampause/lamd/pod/stdio"
	"github.com/lampause/lampause/mpi/remote"
	"github.com/lampause/lampause/pause"
	"github.com/lampause/lampause/process/scratch"
)

// errKilled ends Run after POST /v1/kill.
var errKilled = errors.New("killed by order")

// supervisor holds the parts of a running pod.
type supervisor struct {
	dir     string
	spec    podapi.PodSpec
	owner   launch.Owner
	log     zerolog.Logger
	net     *hostnet.Network
	engine  *podengine.Engine
	session *engine.Session // of engine
	pairer  pairer

	mpi       *mpi.Library
	stdio     *stdio.Streams
	events    *record.Events
	exits     *record.Exits
	phases    *phase.Machine
	lease     *lease.Keeper
	procs     *launch.Processes
	files     *files.Files
	scratch   *scratch.Tracker
	shield    *network.Shield
	watch     *network.Watch
	lifelines *liveness.Set
	governor  *governor.Governor

	suffix string      // ends the names of abstract sockets
	frozen atomic.Bool // a checkpoint has begun, ever

	callbacks *callbacks.Programs
	fabric    *fabric.Server       // nil unless the job has one
	directory *directory.Directory // nil unless that is the site's
	board     meter.Board          // progress of ops

	end context.CancelCauseFunc

	header    atomic.Pointer[podapi.Header] // of the newest incarnation
	kept      atomic.Pointer[extra]         // of the newest committed epoch, nil before the first
	tentative *extra                        // of the checkpoint under way; only ops use it, which run one at a time
	standing  atomic.Bool                   // the pod is on standby
	left      atomic.Bool                   // its ranks have moved, and go on elsewhere
}

// runSupervisor is the second stage of `lamd pod DIR`: it runs inside S until
// the pod is killed, its directory is removed, or pod-init dies.
func runSupervisor(ctx context.Context, dir string, owner launch.Owner, ready *os.File, log zerolog.Logger) error {
	s, err := newSupervisor(dir, owner, log)
	if err != nil {
		return err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", filepath.Join(dir, podapi.Socket))
	if err != nil {
		return fmt.Errorf("pod: %w", err)
	}
	if err := os.Chmod(l.Addr().String(), 0o600); err != nil {
		return errors.Join(err, l.Close())
	}
	if _, err := ready.WriteString(readyWord); err != nil {
		return errors.Join(err, l.Close())
	}
	if err := ready.Close(); err != nil {
		return errors.Join(err, l.Close())
	}
	return s.run(ctx, l)
}

func newSupervisor(dir string, owner launch.Owner, log zerolog.Logger) (*supervisor, error) {
	spec, err := readSpec(dir)
	if err != nil {
		return nil, err
	}
	s := &supervisor{
		owner: owner, governor: governor.ForSupervisor(),
		dir: dir, spec: spec,
		log: log.With().Str("component", "pod").Uint64("job", uint64(spec.Job)).Int("pod", int(spec.Placement.Pod)).Logger(),
	}
	s.header.Store(&spec.Header)
	s.standing.Store(spec.Standby)
	s.pairer.self, s.pairer.lamd = spec.Placement.Pod, podapi.Client(s.lamdSocket())
	i := slices.IndexFunc(spec.Book, func(a job.PodAddress) bool { return a.Pod == spec.Placement.Pod })
	if i < 0 || spec.Book[i].Hostname == "" {
		return nil, fmt.Errorf("pod %d: not in its own address book", spec.Placement.Pod)
	}
	if err := makeNetwork(s, spec.Book[i]); err != nil {
		return nil, err
	}
	scope := files.ScratchScope(&spec.Spec)
	s.procs = launch.New(launch.Config{
		Spec: &s.spec.Spec, Local: spec.Placement.Ranks, Node: spec.Node, Owner: owner, Hostname: spec.Book[i].Hostname, TmpDir: spec.TmpDir,
		LogPath: filepath.Join(dir, logFile), Hosts: hostsOf(&spec), Given: s.givenTo, Files: s.filesOf(&spec, &scope), Hears: callbacks.Name, Log: s.log,
		Alarm: func() (*os.File, error) { return s.lease.Alarm() }, Overdue: s.overdue, Warn: func(text string) { s.events.Warn(text) }, Network: s.net,
		IsServer: pause.IsServer,
	})
	s.files = files.New(files.Config{
		Spec: &s.spec.Spec, Node: spec.Node, First: spec.Placement.Pod == 0, Witness: s.procs.Files, Leased: func() bool { return s.lease.Valid() }, Log: s.log,
		Replaces: spec.Restore, FromStart: spec.StartsAgain, Overdue: s.overdue, Settled: filepath.Join(dir, podapi.Settled),
		Overrun: func(o job.Overrun) { s.events.Add(podapi.Event{Kind: record.Overrun, Overrun: &o}) },
	})
	s.scratch = s.files.TrackScratch(scope)
	s.scratch.Foreign = []string{dir, spec.TmpDir, spec.ImageDir}
	if err := s.makeParts(); err != nil {
		return nil, err
	}
	return s, nil
}

// filesOf returns the files that are rolled back with the job.
func (s *supervisor) filesOf(spec *podapi.PodSpec, scope *scratchdir.Scope) launch.Files {
	f := undo.FilesOf(&spec.Spec)
	return launch.Files{
		Dirs: f.Dirs, Key: f.Key, Exempt: f.Exempt, AsideLimit: f.AsideLimit, Shared: len(spec.Layout) > 1, Start: spec.JournalStart,
		Relayed: s.scriptOutputs(), Relay: stdio.FlushSocket + s.suffix, Scratch: scope, Images: spec.ImageDir,
	}
}

// scriptOutputs returns the names of the job's output files, if this pod runs a script that may read them.
func (s *supervisor) scriptOutputs() []string {
	if s.spec.Spec.Script == nil || s.spec.Placement.Pod != 0 {
		return nil
	}
	return s.spec.Spec.Script.Outputs
}

// hostsOf lists the pods of a job as its programs see them.
func hostsOf(spec *podapi.PodSpec) []remote.Host {
	var out []remote.Host
	rooms := make(map[job.PodIndex]int, len(spec.Layout))
	for _, p := range spec.Layout {
		rooms[p.Pod] = p.Room
	}
	for _, a := range spec.Book {
		if room, ok := rooms[a.Pod]; ok {
			out = append(out, remote.Host{Name: a.Hostname, IP: a.IP, Slots: room})
		}
	}
	return out
}

// makeParts makes everything that needs no process.
func (s *supervisor) makeParts() error {
	var err error
	local := s.spec.Placement.Ranks
	if s.stdio, err = stdio.New(s.dir, local, s.spec.Spec.StdinRank, s.log); err != nil {
		return err
	}
	if s.spec.StartsAgain {
		s.stdio.KeepInput(s.spec.Incarnation)
	}
	s.events = record.NewEvents(s.spec.Incarnation)
	if err := s.listenCallbacks(); err != nil {
		return err
	}
	if err := s.listenFabric(); err != nil {
		return err
	}
	s.exits = record.NewExits(filepath.Join(s.dir, exitsFile))
	s.phases = phase.New(phase.Config{
		Header: s.spec.Header, Restore: s.spec.Restore, Work: s, Now: lease.Now, Log: s.log,
		Void: func(attempt any) error { return statefile.ReplaceJSON(filepath.Join(s.dir, voidFile), attempt) },
	})
	ttl := time.Duration(s.spec.LeaseMS) * time.Millisecond
	if s.spec.Standby { // it begins with the call
		ttl = 0
	}
	s.lease = lease.New(ttl, time.Duration(s.spec.OrphanMS)*time.Millisecond)
	s.mpi, err = mpi.New(mpi.Config{
		Pod: s.spec, Lamd: s.lamdSocket(), Header: s.currentHeader, Running: s.procs.Running, Events: mpiEvents{s}, Log: s.log,
	})
	if err != nil {
		return err
	}
	s.engine, err = podengine.New(podengine.Config{
		Pod: s.spec, Ranks: s.members, Processes: s.procs, Journal: s.files.Driver(), Callbacks: s.callbacks, Overdue: s.overdue, Log: s.log,
		Scratch: s.scratch, Streams: s.net.Sockets().Streams(),
	})
	if err != nil {
		return err
	}
	s.session = s.engine.Session()
	s.shield = network.NewShield(network.Ranks{
		Protected: func() bool { return isProtected(s) },
		Running:   s.procs.Running,
		Exits:     s.procs.Exits,
		Phases:    s.mpi.Phases,
		Init:      s.procs.InitPID,
	}, s.net.Sockets(), s.log)
	return nil
}

func (s *supervisor) lamdSocket() string {
	return cmp.Or(s.spec.LamdSocket, filepath.Join(s.dir, "..", "..", "lamd.sock"))
}

// run serves until the pod ends.
func (s *supervisor) run(ctx context.Context, l net.Listener) error {
	ctx, s.end = context.WithCancelCause(ctx)
	defer s.end(nil)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.serve(ctx, l) })
	g.Go(func() error { return logfile.Bound(ctx, s.log) })
	g.Go(func() error { s.governor.Run(ctx, nil); return nil })
	g.Go(func() error { return s.mpi.Run(ctx) })
	g.Go(func() error { return s.stdio.Run(ctx) })
	g.Go(func() error { return s.watchBacklog(ctx) })
	g.Go(func() error { return s.phases.Watch(ctx) })
	g.Go(func() error { return s.keepLease(ctx) })
	g.Go(func() error { return s.procs.Holds.Run(ctx, s.session.Pod.BetweenSteps) })
	g.Go(func() error { return s.watchInput(ctx) })
	g.Go(func() error { return s.watchDir(ctx) })
	g.Go(func() error { return s.files.Watch(ctx) })
	g.Go(func() error {
		s.files.WatchLosses(ctx, func(l job.JournalLoss) { s.events.Add(podapi.Event{Kind: record.JournalLoss, Loss: l}) })
		return nil
	})
	context.AfterFunc(ctx, func() { s.lifelines.Announce(context.WithoutCancel(ctx)) }) // ctx ends as soon as pod-init has
	g.Go(func() error { return s.net.Run(ctx) })
	g.Go(func() error { return tellNoWayOut(ctx, s) })
	g.Go(func() error {
		s.engine.Standby().Watch(ctx)
		return nil
	})
	g.Go(func() error { return s.shield.Run(ctx) })
	if s.spec.Spec.Launcher != "" && len(s.spec.Layout) > 1 {
		g.Go(func() error { return s.mpi.WatchFinalize(ctx, s.procs.Everybody, s.phases.Idle) })
	}
	g.Go(func() error { return s.watch.Run(ctx) })
	g.Go(func() error { return s.callbacks.Run(ctx) })
	g.Go(func() error { s.session.Run(ctx, s.events.Warn); return nil })
	g.Go(func() error { return s.procs.Watch(ctx, s.tellEnd) })
	if s.fabric != nil {
		g.Go(func() error { return s.fabric.Run(ctx) })
		g.Go(func() error { return s.watchFabric(ctx) })
	}
	if s.directory != nil {
		g.Go(func() error { return s.directory.Run(ctx) })
	}
	if len(s.scriptOutputs()) > 0 {
		g.Go(func() error { return s.stdio.ServeFlushes(ctx, stdio.FlushSocket+s.suffix) })
	}
	err := g.Wait()
	if cause := context.Cause(ctx); errors.Is(cause, errKilled) {
		err = nil
	}
	s.log.Info().AnErr("cause", context.Cause(ctx)).Msg("supervisor ends")
	return errors.Join(err, s.endPod())
}

// build connects the pod and starts it, unless a restore follows: then its ranks
// are rebuilt. It may be repeated. A standby is not connected.
//
// Expected errors: *launch.StartError; anything else is the machine's fault.
func (s *supervisor) build(ctx context.Context) error {
	started := s.tellStarted
	if s.spec.Restore {
		started = nil
	}
	return s.procs.Launch(ctx, func() error {
		if s.standing.Load() {
			return nil
		}
		return connectPod(s)
	}, started)
}

// confessMax is how long the end of a pod waits for its file servers. It is shorter than lamd's wait.
const confessMax = time.Second

// stopWriting stops the ranks of a pod that ends. Its node may just have woken up, and learnt that it
// was replaced before it noticed the end of its lease. It reports whether the look for an overrun is over,
// and whether pod-init had died, so that there was no look.
func (s *supervisor) stopWriting() (over, initDied bool) {
	empty := s.procs.InitPID() == 0
	if !s.spec.Spec.Undoes() || empty && !s.spec.Restore { // no rank has run here
		return true, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), confessMax)
	defer cancel()
	if err := s.procs.Holds.Take(ctx, launch.ByEnd); err != nil && !empty {
		if initDied = errors.Is(err, launch.ErrGone); !initDied {
			s.log.Error().Err(err).Msg("not known whether ranks wrote to files after these went back")
		}
		return true, initDied // only pod-init could look
	}
	select {
	case <-s.files.Stopped(ctx, files.ByEnd):
		return true, false
	case <-ctx.Done():
		return false, false
	}
}

// endPod ends every process of the pod; it may be repeated.
func (s *supervisor) endPod() error {
	_, initDied := s.stopWriting()
	if !s.lease.Overdue() { // else the pod must end at once
		s.lifelines.Announce(context.Background())
	}
	if err := s.procs.Kill(s.engine.Close); err != nil {
		return err
	}
	if initDied { // only now have the ranks closed their files
		s.files.Gone()
	}
	if !s.standing.Load() && !s.left.Load() { // else the job is running, and has not left its files
		s.files.RecordStop()
	}
	return nil
}

// watchDir ends the pod when its directory is gone, as the pod cannot be found without it.
func (s *supervisor) watchDir(ctx context.Context) error {
	for range wait.AlignedTicks(ctx, 5*time.Second) {
		if _, err := os.Stat(filepath.Join(s.dir, specFile)); errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("pod directory is gone: %w", err)
		}
	}
	return ctx.Err()
}

// currentHeader is the header of the newest incarnation.
func (s *supervisor) currentHeader() podapi.Header { return *s.header.Load() }

// members returns the ranks as the engine sees them.
func (s *supervisor) members() []podengine.Rank {
	var out []podengine.Rank
	for _, r := range s.procs.Ranks() {
		m := podengine.Rank{Rank: r.Rank, Inner: r.Inner, Given: s.givenTo(r.Rank)}
		if r.Exit == nil {
			m.PID = r.PID
		}
		out = append(out, m)
	}
	return out
}

// givenTo returns the descriptors that a rank gets from the supervisor.
func (s *supervisor) givenTo(r job.Rank) map[string]*os.File {
	m := s.stdio.RankEnds(r)
	m["pmi"] = s.mpi.RankEnd(r)
	return m
}
