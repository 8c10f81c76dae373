// Package private starts a cluster for one job of mpirun. A child, `lam private`, boots it
// and halts it when its standard input ends, so a killed mpirun leaves no cluster either.
package private

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"syscall"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/job"
)

// Command is the hidden command of lam that reads a Request and prints a Reply.
const Command = "private"

// Request describes the job that needs a cluster.
type Request struct {
	Hosts  []hostfile.Entry `json:"hosts"` // none: this machine
	Ranks  int              `json:"ranks"`
	Spares int              `json:"spares"`
}

// Reply describes the cluster that was booted.
type Reply struct {
	Dirs  paths.Dirs      `json:"dirs"`
	Hosts []job.HostSlots `json:"hosts"` // those of the request, under the names of their nodes
	Error *apierror.Error `json:"error,omitempty"`
	// NoNetwork, with Error, says that this machine can checkpoint programs, but forbids network namespaces.
	NoNetwork bool `json:"no_network,omitempty"`
}

// Cluster is a running private cluster.
type Cluster struct {
	Reply
	cmd   *exec.Cmd
	stdin io.Closer
}

// Boot has the program lam boot a cluster. The end of ctx aborts the boot. lam bounds
// each of its steps in time, and writes its messages to stderr.
//
// Expected errors: *apierror.Error of the boot, maybe in a NoNetworkError; lam cannot be run.
func Boot(ctx context.Context, lam string, r Request, stderr io.Writer) (*Cluster, error) {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), lam, Command)
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // the terminal's signals are for the job
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	err := errors.Join(inErr, outErr)
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("boot a private cluster: %w", err)
	}
	c := &Cluster{cmd: cmd, stdin: stdin}
	defer context.AfterFunc(ctx, func() { _ = stdin.Close() })()
	if err = json.NewEncoder(stdin).Encode(r); err == nil {
		err = json.NewDecoder(stdout).Decode(&c.Reply)
	}
	if c.Error != nil {
		err = c.Error
	}
	if err != nil {
		c.Halt()
		if c.NoNetwork {
			err = NoNetworkError{err}
		}
		return nil, fmt.Errorf("boot a private cluster: %w", err)
	}
	return c, nil
}

// NoNetworkError is the failure of a boot whose Reply has NoNetwork.
type NoNetworkError struct{ error }

// Unwrap returns the error of the boot.
func (e NoNetworkError) Unwrap() error { return e.error }

// Halt returns when the cluster has ended.
func (c *Cluster) Halt() {
	_ = c.stdin.Close()
	_ = c.cmd.Wait() // it has said what failed, and the job's exit status stands
}
