package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/ptrace"
)

// The ids that the checks ask for. Any will do that the threads of init cannot have.
const chosenPID, chosenTID = 31000, 30000

// launch starts the init of a sandbox.
func (c Config) launch(ctx context.Context, spec sandbox.Spec, owner *sandbox.Owner) (*sandbox.Sandbox, error) {
	argv := c.Stage(stageInit)
	return sandbox.Launch(ctx, sandbox.Config{Spec: spec, Cmd: sandbox.Command(ctx, argv[0], argv[1:]...), Owner: owner})
}

// rankSpec describes the stage "pod" as a process of a sandbox.
func (c Config) rankSpec() pid1.Spec {
	return pid1.Spec{Path: "/proc/self/exe", Argv: c.Stage(stagePod), Env: os.Environ(), Dir: "/", Umask: -1}
}

// tryEngine starts a process in the sandbox of a job on one node, and treats it as a checkpoint and a rollback do.
func (c Config) tryEngine(ctx context.Context) []Result {
	init, err := c.launch(ctx, sandbox.Spec{}, nil)
	if err != nil {
		return []Result{result(checkJob, err, "", Missing, unlessAppArmor(cureMounts))}
	}
	defer func() { _ = init.Close() }() // it has only our process
	tracer := ptrace.NewTracer(kernel.New(nil))
	tracer.Fatal = true
	defer func() { _ = tracer.Close() }() // fails only within Do

	frozen, err := c.startFrozen(ctx, init, tracer)
	traced := result(checkTrace, err, "granted in the namespaces of a job", Missing, cureTrace).
		asking("allow ptrace (the sysctl kernel.yama.ptrace_scope=1 takes a reboot)")
	if err != nil {
		return []Result{traced}
	}
	return []Result{traced, result(checkPIDs, c.chooseIDs(ctx, init, frozen), "a process and a thread got the ids they were to have", Missing, curePIDs)}
}

// startStopped starts a process that executes nothing. A pid of 0 stands for any.
func (c Config) startStopped(ctx context.Context, init *sandbox.Sandbox, pid int) (pid1.Process, error) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return pid1.Process{}, err
	}
	defer null.Close()
	spec := c.rankSpec()
	spec.PID, spec.Stopped, spec.Seed = pid, true, true
	p, err := init.Start(ctx, spec, null)
	if err != nil {
		return p, err
	}
	return p, p.Pidfd.Close()
}

// startFrozen freezes a new process, and takes a descriptor of it.
func (c Config) startFrozen(ctx context.Context, init *sandbox.Sandbox, tracer *ptrace.Tracer) (*ptrace.Frozen, error) {
	p, err := c.startStopped(ctx, init, 0)
	if err != nil {
		return nil, err
	}
	frozen, err := tracer.Freeze(ctx, p.Outer)
	if err != nil {
		return nil, err
	}
	fd, err := ptrace.Dup(kernel.New(nil), p.Outer, frozen, 0)
	if err != nil {
		return nil, err
	}
	return frozen, unix.Close(fd)
}

// chooseIDs gives a new process of init, and a new thread of frozen, a chosen id.
func (c Config) chooseIDs(ctx context.Context, init *sandbox.Sandbox, frozen *ptrace.Frozen) error {
	p, err := c.startStopped(ctx, init, chosenPID)
	if err != nil {
		return err
	}
	if p.Inner != chosenPID {
		return fmt.Errorf("asked for process id %d, got %d", chosenPID, p.Inner)
	}
	_, err = frozen.CloneThread(ctx, ptrace.CloneArgs{SetTID: []int{chosenTID}})
	return err
}

// startPod runs the stage "pod" in the sandbox of a pod.
func (s *stage) startPod(ctx context.Context) error {
	const ordinary = 1000 // ranks see their owner's ids, and no uid 0
	init, err := s.c.launch(ctx, sandbox.Spec{Host: &sandbox.Host{Name: "pod"}, Confine: true}, &sandbox.Owner{UID: ordinary, GID: ordinary})
	if s.say(result(checkMounts, err, "mounted", Missing, cureMounts)); err != nil {
		return nil //nolint:nilerr // it has been reported
	}
	p, err := init.Start(ctx, s.c.rankSpec(), os.Stdin, os.Stdout, os.Stderr)
	if err != nil {
		return errors.Join(err, init.Close())
	}
	status, err := init.Wait(ctx, p.Inner)
	if err == nil && status != 0 {
		err = fmt.Errorf("its process ended with wait status %#x", uint32(status))
	}
	return errors.Join(err, p.Pidfd.Close(), init.Close())
}
