// Package fabriccheck runs lam-fabric-check on two hosts in step, for lam doctor and for the start of a job.
// It also has the settings with which that program and the ranks use the site's libfabric.
package fabriccheck

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/lampause/lampause/mpi/companion"
)

// NoDevice is an exit code of companion.FabricCheck, also without libibverbs.
const NoDevice = 2

// StepLimit is how long a step may take.
const StepLimit = 15 * time.Second

// Order is a step of companion.FabricCheck --peer, or --ofi.
type Order struct {
	Start    bool     `json:"start,omitempty"`    // a new process
	Site     bool     `json:"site,omitempty"`     // which tries the site's libfabric
	Stop     bool     `json:"stop,omitempty"`     // none any more
	Settings []string `json:"settings,omitempty"` // its variables, which a remote shell does not pass on
	Line     string   `json:"line,omitempty"`     // else: input for the process
}

// Answer is the outcome of a step.
type Answer struct {
	Line    string `json:"line,omitempty"`
	Problem string `json:"problem,omitempty"`
	Absent  bool   `json:"absent,omitempty"` // the host has no device, or cannot try one
}

// End is a host's end of a connection. The zero value is ready.
type End struct {
	// Site has the settings of this host, for a check of the site's libfabric.
	Site Site

	cmd *exec.Cmd
	in  io.Writer
	out *bufio.Reader
}

// Do carries out a step. The process ends after a problem, at the next start, at Close, or with the context of its start.
func (e *End) Do(ctx context.Context, o Order) Answer {
	switch {
	case o.Stop:
		e.Close()
		return Answer{}
	case o.Start:
		e.Close()
		program, err := companion.Find(companion.FabricCheck)
		if err == nil {
			err = e.start(ctx, program, o)
		}
		if err != nil { // the host's own checks say why
			return Answer{Problem: err.Error(), Absent: true}
		}
	case e.cmd == nil:
		return Answer{Problem: "the check has not been started"}
	default:
		_, _ = fmt.Fprintln(e.in, o.Line) // if it has ended, its output says why
	}
	return e.readAnswer()
}

func (e *End) readAnswer() Answer {
	cmd := e.cmd
	overdue := time.AfterFunc(StepLimit, func() { _ = cmd.Process.Kill() })
	defer overdue.Stop()
	var said []string
	for {
		line, err := e.out.ReadString('\n')
		if rest, ok := strings.CutPrefix(line, "ok "); ok {
			return Answer{Line: strings.TrimSpace(rest)}
		}
		if said = append(said, strings.Fields(line)...); err != nil {
			break
		}
	}
	if !overdue.Stop() {
		said = append(said, "no answer within "+StepLimit.String())
	}
	e.Close()
	return Answer{Problem: cmp.Or(strings.Join(said, " "), cmd.ProcessState.String()), Absent: cmd.ProcessState.ExitCode() == NoDevice}
}

func (e *End) start(ctx context.Context, program string, o Order) error {
	cmd := exec.CommandContext(ctx, program, "--peer")
	cmd.Env = append(os.Environ(), o.Settings...)
	if o.Site {
		cmd.Args[1] = "--ofi"
		cmd.Env = applySettings(cmd.Env, e.Site.Settings())
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}
	e.cmd, e.in, e.out = cmd, in, bufio.NewReader(out)
	return nil
}

// Close ends the process, if there is one.
func (e *End) Close() {
	if e.cmd != nil {
		_ = e.cmd.Process.Kill() // it may have ended
		_ = e.cmd.Wait()
		e.cmd = nil
	}
}
