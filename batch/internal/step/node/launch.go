package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/step/mpi"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

const (
	// exitDelay lets tasks that end together be reported in one line, after their output.
	exitDelay = 200 * time.Millisecond
	// flushDelay is what a filter behind a task, as in "> >(tee log)", gets to finish before it is killed.
	flushDelay = 500 * time.Millisecond
)

// supervisor runs the tasks of a Launch. It reaps every child of the agent.
type supervisor struct {
	*Launch
	agent   *agent
	streams *streams
	ranks   *mpi.Node
	running map[int]*process // by pid
	exits   []Exit           // not yet reported
}

// process is a task, or the epilog that follows it.
type process struct {
	setup setup
	exit  *Exit // of the task, while its epilog runs
}

func (a *agent) launch(ctx context.Context, l *Launch) (err error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become a subreaper: %w", err)
	}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	unix.Umask(l.Umask)
	if err := unix.Chdir(l.Dir); err != nil {
		a.Send(Report{Stderr: fmt.Appendf(nil, "slurmstepd: error: couldn't chdir to `%s': %s: going to /tmp instead\n", l.Dir, Capitalized(err))})
		if l.Dir = "/tmp"; unix.Chdir(l.Dir) != nil {
			return err
		}
	}
	s := &supervisor{Launch: l, agent: a, streams: newStreams(a, l), running: map[int]*process{}}
	if s.ranks, err = mpi.NewNode(ctx, l.MPI, func(m *mpi.Message) { a.Send(Report{MPI: m}) }); err != nil {
		return err
	}
	if err := s.startAll(); err != nil {
		killAll()
		return err
	}
	go s.obey()
	s.await(ended)
	drained := s.streams.drained()
	select {
	case <-drained:
	case <-time.After(flushDelay):
	}
	killAll()
	<-drained
	a.Send(Report{Exits: s.exits})
	return s.streams.close()
}

// bindings returns the CPUs of each task, and adds the variables that describe them.
func (l *Launch) bindings() ([]cpus.Set, error) {
	if l.Binding == nil {
		return make([]cpus.Set, len(l.Tasks)), nil
	}
	topology, err := Topology()
	if err != nil {
		return nil, fmt.Errorf("bind tasks: %w", err)
	}
	sets := l.Binding.Sets(topology, l.Share)
	maps.Copy(l.Env, l.Binding.Variables(sets))
	return sets, nil
}

func (l *Launch) setup(t Task, set cpus.Set) setup {
	s := setup{Task: t, StepEnv: l.Env, Dir: l.Dir, Limits: l.Limits, Prolog: l.Prolog, CPUs: set}
	if l.Binding != nil && l.Binding.Verbose {
		s.BindingLabel = l.Binding.Label()
	}
	return s
}

func (s *supervisor) startAll() error {
	sets, err := s.bindings()
	if err != nil {
		return err
	}
	for i, t := range s.Tasks {
		if err := s.start(t, sets[i]); err != nil {
			return fmt.Errorf("task %d launch failed: %w", t.Rank, err)
		}
	}
	return nil
}

// Topology returns the CPUs that this process may use now.
//
// Expected errors: those of package cpus.
func Topology() (cpus.Topology, error) {
	usable, err := cpus.Usable()
	if err != nil {
		return nil, err
	}
	return cpus.Read(cpus.System, usable)
}

func (s *supervisor) start(t Task, set cpus.Set) error {
	files, err := s.streams.connect(t)
	defer func() { closeAll(files...) }()
	if err == nil {
		files, err = s.ranks.Connect(t.Rank, t.Env, files)
	}
	if err != nil {
		return err
	}
	return s.fork(&process{setup: s.setup(t, set)}, files)
}

func (s *supervisor) fork(p *process, files []*os.File) error {
	pid, err := p.setup.fork(files)
	if err == nil {
		s.running[pid] = p
		s.ranks.Started(p.setup.Task.Rank, pid)
	}
	return err
}

// obey follows srun's orders. It never waits for the tasks or for srun, so a signal is not held up by a
// full pipe.
func (s *supervisor) obey() {
	for o := range s.agent.orders {
		if o.MPI != nil {
			s.ranks.Receive(o.MPI)
		} else if o.Signal != 0 {
			signalAll(o.Signal)
		} else {
			s.streams.input.add(o.Data, o.DataEnd)
		}
	}
	signalAll(unix.SIGKILL)
}

// await returns when all tasks have ended. The last exits are left to report.
func (s *supervisor) await(ended <-chan os.Signal) {
	var due <-chan time.Time
	for s.reap(); len(s.running) > 0; s.reap() {
		if due == nil && len(s.exits) > 0 {
			due = time.After(exitDelay)
		}
		select {
		case <-ended:
		case <-due:
			s.agent.Send(Report{Exits: s.exits})
			s.exits, due = nil, nil
		}
	}
}

func (s *supervisor) reap() {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if pid <= 0 || err != nil {
			return
		}
		if p := s.running[pid]; p != nil {
			delete(s.running, pid)
			s.ended(p, status)
		}
	}
}

func (s *supervisor) ended(p *process, status syscall.WaitStatus) {
	if p.exit == nil {
		p.exit = &Exit{Rank: p.setup.Task.Rank, Status: status}
		s.ranks.Ended(p.exit.Rank, status)
		if s.Epilog != "" {
			err := s.startEpilog(p)
			if err == nil {
				return
			}
			s.agent.Send(Report{Stderr: fmt.Appendf(nil, "slurmstepd: error: task epilog: %v\n", err)})
		}
	}
	s.exits = append(s.exits, *p.exit)
}

func (s *supervisor) startEpilog(p *process) error {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	p.setup.Task.Argv, p.setup.Prolog = []string{s.Epilog}, ""
	p.setup.Task.Env["SLURM_SCRIPT_CONTEXT"] = "epilog_task"
	return s.fork(p, []*os.File{null, null, null})
}

// signalAll signals every descendant: Slurm signals a step's whole control group.
func signalAll(sig syscall.Signal) {
	tree, _ := procfs.Tree(os.Getpid()) // this process exists
	for _, pid := range tree {
		if pid != os.Getpid() {
			_ = unix.Kill(pid, sig) // it may have ended
		}
	}
}

// killAll returns when no descendant is left.
func killAll() {
	for {
		pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		if errors.Is(err, unix.ECHILD) {
			return
		}
		if pid <= 0 {
			signalAll(unix.SIGKILL)
			time.Sleep(5 * time.Millisecond)
		}
	}
}
