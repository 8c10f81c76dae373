package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/mpi/remote"
	"github.com/lampause/lampause/process/wishes"
)

// Config is what the processes of a pod need. All fields but Alarm, Overdue and Files are required.
type Config struct {
	Spec     *job.Spec
	Local    []job.Rank // ranks of this pod
	Node     job.NodeID
	Owner    Owner
	Hostname string
	TmpDir   string        // becomes $TMPDIR of the ranks; empty for none
	LogPath  string        // file for the output of pod-init
	Hosts    []remote.Host // the pods of the job
	// Given returns what a rank inherits, by name: "stdin" (or none), "stdout",
	// "stderr", "pmi".
	Given func(job.Rank) map[string]*os.File
	// Alarm returns a timerfd; when it fires, pod-init stops the ranks by itself.
	Alarm func() (*os.File, error)
	// Overdue reports whether that timer has fired and was not set again. Holder ByLease comes and goes
	// after every such time.
	Overdue func() bool
	// IsServer reports whether a process serves files to others of the pod, which cannot be frozen while it is stopped.
	IsServer func(pid int) bool
	Files    Files
	Hears    string            // the name at which the pod listens for programs that take part in checkpoints
	Warn     func(text string) // tells the user
	Log      zerolog.Logger
	Network  Network
}

// Network is that of the pod, as hostnet.Network.
type Network interface {
	ForInit() (*netcall.Pod, *os.File)
	Interface() string
}

// Processes are pod-init and the ranks. Safe for concurrent use.
type Processes struct {
	Holds *Holds // stops the ranks

	cfg      Config
	calm     calm
	launched chan struct{}     // closed when Launch has finished, successfully or not
	exits    chan sandbox.Exit // closed when pod-init is gone
	starting sync.Mutex        // held by StartRanks, as a rank may end before it is known; taken before mu

	uncorrected bool // as in rankenv.Target; guarded by starting

	mu     sync.Mutex // guards below
	begun  bool       // Launch was called
	err    error      // of Launch
	init   *sandbox.Sandbox
	ending bool // Kill was called: the end of pod-init is expected
	ranks  map[job.Rank]*rank
	blind  error // why there is no witness of the files
	homes  homes
}

// rank is one rank of the pod.
type rank struct {
	proc pid1.Process // Inner is fixed for the life of the job, the rest zero until there is a process
	exit *job.Exit
}

func (r *rank) runs() bool { return r.proc.Outer != 0 && r.exit == nil }

// Rank describes a rank of the pod.
type Rank struct {
	Rank  job.Rank
	PID   int       // in this process' /proc; 0 before there is one
	Inner int       // in the pod
	Exit  *job.Exit // nil until it has ended
}

// New returns the processes of a pod that is not launched.
func New(cfg Config) *Processes {
	p := &Processes{cfg: cfg, launched: make(chan struct{}), exits: make(chan sandbox.Exit, 64), ranks: map[job.Rank]*rank{}}
	p.Holds = &Holds{procs: p, wake: make(chan struct{}, 1), set: map[Holder]bool{}, asleep: true}
	for r, pid := range cfg.Spec.PIDs.Assign(cfg.Local, cfg.Spec.Ranks, procfs.PIDMax()) {
		p.ranks[r] = &rank{proc: pid1.Process{Inner: pid}}
	}
	return p
}

// launchTimeout is how long the start of the ranks may make no progress.
const launchTimeout = 15 * time.Second

// Launch calls prepare, starts pod-init and then the ranks, and calls started for
// each. If started is nil no ranks are started: they come by Adopt or StartRanks. It runs once;
// repetitions wait for the first one and get its result.
//
// Expected errors: *StartError; anything else is the machine's fault.
func (p *Processes) Launch(ctx context.Context, prepare func() error, started func(job.Rank)) error {
	p.mu.Lock()
	first := !p.begun
	p.begun = true
	p.mu.Unlock()
	if first {
		err := p.launch(ctx, prepare, started)
		p.mu.Lock()
		p.err = err
		p.mu.Unlock()
		if err != nil {
			p.cfg.Log.Error().Err(err).Msg("pod not built")
		}
		close(p.launched)
	}
	if err := p.Launched(ctx); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// Launched waits until Launch has finished, successfully or not.
//
// Expected errors: ctx.Err().
func (p *Processes) Launched(ctx context.Context) error {
	select {
	case <-p.launched:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *Processes) launch(ctx context.Context, prepare func() error, started func(job.Rank)) error {
	if err := prepare(); err != nil {
		return err
	}
	// pod-init lives as long as the pod, not as long as a request.
	init, err := p.startInit(context.WithoutCancel(ctx))
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.init = init
	p.mu.Unlock()
	if p.cfg.Alarm != nil {
		timer, err := p.cfg.Alarm()
		if err == nil {
			err = initFailure(init.StopAt(ctx, timer))
		}
		if err != nil {
			return err
		}
	}
	if err := p.watchFiles(ctx); err != nil {
		return err
	}
	if started == nil {
		return p.Holds.admit(ctx)
	}
	return p.StartRanks(ctx, started)
}

// StartRanks starts the ranks, and lets none run until all exist. Launch calls it, unless started is nil.
//
// Expected errors: as Launch.
func (p *Processes) StartRanks(ctx context.Context, started func(job.Rank)) error {
	p.starting.Lock()
	defer p.starting.Unlock()
	ctx, cancel := progress.WithTimeout(ctx, launchTimeout)
	defer cancel()
	if err := p.placeLibraries(ctx); err != nil {
		return err
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	defer func() { _ = null.Close() }() // the ranks have their copies
	why := p.settle(nil)
	procs := make([]pid1.Process, len(p.cfg.Local))
	for i, r := range p.cfg.Local {
		if err := p.reportBinding(r, why, p.cfg.Given(r)["stderr"]); err != nil {
			return err
		}
		if procs[i], err = p.startRank(ctx, r, null); errors.Is(err, context.DeadlineExceeded) {
			err = noAnswer("the program or its directory")
		}
		if err != nil {
			return &StartError{rank: r, err: err}
		}
		progress.Made()
	}
	if err := p.Holds.admit(ctx); err != nil {
		return err
	}
	for i, r := range p.cfg.Local {
		p.mu.Lock()
		p.ranks[r].proc = procs[i] // makes it eligible for checkpoints, which it must not be while it waits to begin
		p.mu.Unlock()
		p.cfg.Log.Info().Int("rank", int(r)).Int("pid", procs[i].Outer).Int("inner_pid", procs[i].Inner).Msg("rank started")
		started(r)
	}
	return nil
}

// defaultUmask is the umask of ranks when the job specifies none.
const defaultUmask = 0o022

// startRank starts the program of one rank, stopped.
func (p *Processes) startRank(ctx context.Context, id job.Rank, null *os.File) (pid1.Process, error) {
	tmp := ""
	if p.cfg.TmpDir != "" {
		tmp = podTmp
	}
	given := p.cfg.Given(id)
	prog, _ := p.cfg.Spec.Program(id)
	p.mu.Lock()
	wanted, home := p.ranks[id].proc.Inner, p.homes.of[id]
	p.mu.Unlock()
	files := []*os.File{cmp.Or(given["stdin"], null), given["stdout"], given["stderr"]}
	// The kernel shares the processors among sessions (sched(7), autogroup): in a single session, all
	// ranks of a node together would get no more than any other process of the machine.
	spec := pid1.Spec{
		PID: wanted, Drawn: true, Path: prog.Argv[0], Argv: prog.Words(), Env: rankEnv(p.cfg.Spec, id, p.cfg.Local, tmp, p.cfg.Network.Interface()), Dir: prog.Dir, CPUs: home,
		Session: true, Umask: defaultUmask, Stopped: true,
	}
	if has := p.cfg.Spec.Inherited; has != nil {
		spec.Umask, spec.Limits = int(has.Umask), limits.Numbered(has.Limits)
	}
	if p.cfg.Spec.Launcher != "" {
		spec.Argv, spec.Env = prog.Argv, launcherEnv(p.cfg.Spec, p.cfg.Hostname, tmp, p.cfg.Network.Interface(), p.uncorrected) // a keeper wants the path of its program
		if err := p.keeper(&spec, id); err != nil {
			return pid1.Process{}, err
		}
	} else {
		files = append(files, given["pmi"])
	}
	spec.Env = wishes.Environ(spec.Env, p.cfg.Hears)
	return p.Start(ctx, spec, files...)
}

// keeper turns a rank into the keeper of its pod (package remote). The first keeper runs the
// launcher.
func (p *Processes) keeper(spec *pid1.Spec, id job.Rank) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	o := remote.Options{Adopt: len(p.cfg.Spec.Hostnames) > 0}
	if id == 0 {
		o.Launcher = spec.Argv
	}
	if s := p.cfg.Spec.Script; s != nil {
		o.Input, o.JoinOutput = s.Input, s.JoinOutput
	}
	if renamed := rankenv.OverruleOptions(spec.Env, spec.Path, o.Launcher); renamed != nil { // mpirun has named another interface
		o.Launcher = renamed
	}
	spec.Path, spec.Argv = program, append([]string{program}, o.Args()...)
	return nil
}

// StartError says that a program could not be started.
type StartError struct {
	rank job.Rank
	err  error
}

// Error implements error.
func (e *StartError) Error() string { return fmt.Sprintf("rank %d: %v", e.rank, e.err) }

// Unwrap returns the cause.
func (e *StartError) Unwrap() error { return e.err }

// Exit is the exit code that the command should end with.
func (e *StartError) Exit() int {
	switch {
	case errors.Is(e.err, errNoFabric):
		return job.ExitConfig
	case errors.Is(e.err, fs.ErrNotExist), errors.Is(e.err, unix.ENOTDIR), errors.Is(e.err, unix.EISDIR):
		return job.ExitUsage
	case errors.Is(e.err, fs.ErrPermission), errors.Is(e.err, unix.ENOEXEC):
		return job.ExitPermission
	}
	return job.ExitInternal
}

// client returns the client of pod-init.
//
// Expected errors: ErrGone before there is one.
func (p *Processes) client() (*sandbox.Sandbox, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.init == nil {
		return nil, ErrGone
	}
	return p.init, nil
}

// Start starts a process in the pod that is not a rank, with files as its descriptors 0, 1, 2, ...
// The caller keeps ownership of the files, and closes the Pidfd of the process.
//
// Expected errors: ErrGone; ctx.Err(); *pid1.Error with what pod-init said.
func (p *Processes) Start(ctx context.Context, spec pid1.Spec, files ...*os.File) (pid1.Process, error) {
	init, err := p.client()
	if err != nil {
		return pid1.Process{}, err
	}
	started, err := init.Start(ctx, spec, files...)
	return started, initFailure(err)
}

// Tmpfs is that of pid1.Client.
func (p *Processes) Tmpfs(ctx context.Context) (*os.File, error) {
	init, err := p.client()
	if err != nil {
		return nil, err
	}
	return init.Tmpfs(ctx)
}

// SetClocks sets the clocks of what is started from now on (pid1.Client).
//
// Expected errors: as Start.
func (p *Processes) SetClocks(ctx context.Context, to pid1.Clocks) (note string, err error) {
	init, err := p.client()
	if err != nil {
		return "", err
	}
	note, err = init.SetClocks(ctx, to)
	return note, initFailure(err)
}

// PIDs describes the ids of the pod's pid namespace.
//
// Expected errors: ErrGone; ctx.Err().
func (p *Processes) PIDs(ctx context.Context) (procfs.PIDs, error) {
	init, err := p.client()
	if err != nil {
		return procfs.PIDs{}, err
	}
	pids, err := init.PIDs(ctx)
	return pids, initFailure(err)
}

// Kill ends every process of the pod; it may be repeated. letGo must detach from the traced
// processes, see sandbox.Sandbox.Kill.
//
// Expected errors: those of letGo; one that says that pod-init does not end.
func (p *Processes) Kill(letGo func() error) error {
	p.mu.Lock()
	init := p.init
	p.ending = true
	_ = p.homes.claims.Close() // nil, or closed before, when Kill is repeated
	p.mu.Unlock()
	if init == nil {
		return nil
	}
	return init.Kill(letGo)
}
