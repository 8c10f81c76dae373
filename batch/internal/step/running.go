package step

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/registry"
	"github.com/lampause/lampause/mpi/remote"
)

// Steps lists the job's running steps.
//
// Expected errors: those of the registry, and of reaching its node.
func (j *Job) Steps(ctx context.Context) ([]registry.Grant, error) {
	host, path := j.registryPlace()
	if host == j.here {
		return registry.Running(path)
	}
	conn, err := j.dial(ctx, host)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	conn.Send(node.Order{List: path})
	report, err := conn.Receive()
	return report.Steps, err
}

// Signal sends a signal to the tasks of a step, unless it has ended meanwhile. SIGKILL cancels the step.
//
// Expected errors: one for users.
func (j *Job) Signal(ctx context.Context, step registry.Grant, sig syscall.Signal) (err error) {
	switch srun := step.Srun; {
	case sig == 0: // as for kill(2)
	case sig > lastSignal-TaskSignalBase:
		return fmt.Errorf("the steps of a protected script take signals up to %d, not %d", lastSignal-TaskSignalBase, sig)
	case srun.PID <= 0:
		return fmt.Errorf("step %d began under an earlier lampause: signal its srun process instead", step.ID)
	case srun.Host != j.here:
		command := fmt.Sprintf("/bin/sh -c 'kill -%d %d'", TaskSignalBase+sig, srun.PID)
		_, err = remote.Run(ctx, remote.Request{Host: srun.Host, Command: command, NoInput: true}, nil, io.Discard, io.Discard)
	default:
		if err = syscall.Kill(srun.PID, TaskSignalBase+sig); errors.Is(err, syscall.ESRCH) {
			return nil
		}
	}
	return err
}
