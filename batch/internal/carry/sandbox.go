package carry

import (
	"errors"
	"fmt"
	"os"

	"github.com/lampause/lampause/batch/internal/call"
	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/workspace"
)

// openSandbox has the carrier work in the sandbox, if there is one.
func (c *carrier) openSandbox() error {
	s := c.rules.Sandbox
	if s == nil {
		return nil
	}
	origin, err := s.Open()
	if err != nil {
		return call.StopError{Err: err}
	}
	if origin != s.Dir {
		c.space.Moved = workspace.MovedDirs{{Old: origin, New: s.Dir}}
	}
	c.Dir, c.Name = s.StateDir(), "program" // its command line may have the path of the sandbox
	c.space.Dir, c.space.Sandbox = c.Dir, s
	c.Shell = nil // the archive undoes the lines that a script repeats
	return nil
}

// packStart writes the archive of a program that is about to start, if an eviction would carry its files into the
// next run with or without a checkpoint.
func (c *starter) packStart() error {
	s := c.rules.Sandbox
	if s == nil || !s.TravelsOnEviction() {
		return nil
	}
	err := c.step.Save()
	if err == nil {
		err = s.Pack()
	}
	if err != nil {
		return call.StopError{Err: system.Unsuitable{Err: fmt.Errorf("the sandbox cannot be stored; check request_disk: %w", err)}}
	}
	return nil
}

// closeSandbox removes what HTCondor would send back as output of a job that has ended.
func (c *carrier) closeSandbox() error {
	s := c.rules.Sandbox
	if s == nil {
		return nil
	}
	state := c.step.Ledger.Dir // lastRunName stays, for further calls
	if c.rules.Leader == os.Getpid() {
		state = s.StateDir()
	}
	return errors.Join(s.Close(), host.RemoveAll(state))
}

// packSandbox writes the archive, unless the program has changed files since its newest checkpoint.
func (d *driver) packSandbox() {
	s := d.rules.Sandbox
	if s == nil || d.saver.final == 0 && d.step.Record.Status == nil {
		return
	}
	err := errors.Join(d.step.Keep(1), d.step.Save())
	if err == nil {
		err = s.Pack()
	}
	if err != nil {
		d.Say("this checkpoint stays on this machine; check request_disk: " + err.Error())
	}
	if err != nil || d.rules.Leader == os.Getpid() && d.Script != nil { // else the lines before lam run again first
		s.MarkIntact()
	}
}
