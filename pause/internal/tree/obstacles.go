package tree

import (
	"errors"
	"fmt"
	"slices"

	"github.com/lampause/lampause/process/ptrace"
)

// Refusal is the error of a checkpoint that cannot be carried out. The ranks stay as they were, running
// or frozen.
type Refusal struct {
	Obstacles []string // at least one, each a line for the user
	Retry     bool     // a later checkpoint may succeed
}

// Error names the first obstacle and counts the others.
func (r *Refusal) Error() string {
	text := "pause: refused: " + r.Obstacles[0]
	if n := len(r.Obstacles) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more)", n)
	}
	return text
}

// Obstacles collects reasons why a process cannot be captured.
type Obstacles struct {
	List  []string
	Retry bool // all of them may be transient
}

// Add adds an obstacle that a retry would meet again.
func (o *Obstacles) Add(p *Process, format string, a ...any) {
	o.List = append(o.List, fmt.Sprintf("rank %d pid %d: ", p.Rank, p.PID)+fmt.Sprintf(format, a...))
	o.Retry = false
}

// AddRetry adds an obstacle that may be transient.
func (o *Obstacles) AddRetry(p *Process, format string, a ...any) {
	retry := o.Retry
	o.Add(p, format, a...)
	o.Retry = retry
}

// Unsupported records err as an obstacle if it is ptrace.ErrUnsupported, and returns any other error.
func (o *Obstacles) Unsupported(p *Process, err error) error {
	if !errors.Is(err, ptrace.ErrUnsupported) {
		return err
	}
	if why := ptrace.Unsupported(""); errors.As(err, &why) {
		err = why
	}
	o.Add(p, "%v", err)
	return nil
}

// Err returns the refusal, or nil without obstacles.
func (o *Obstacles) Err() error {
	if len(o.List) == 0 {
		return nil
	}
	slices.Sort(o.List)
	return &Refusal{Obstacles: o.List, Retry: o.Retry}
}

// Join adds the obstacles of other to o.
func (o *Obstacles) Join(other *Obstacles) {
	o.List = append(o.List, other.List...)
	o.Retry = o.Retry && other.Retry
}

// Check adds the sessions, namespaces and shared resources of the frozen processes that a restart could not recreate,
// and their pinned memory.
func (g *Tree) Check(obs *Obstacles) error {
	procs := g.List()
	if err := g.surveyContainers(procs); err != nil {
		return err
	}
	return errors.Join(checkSessions(procs, obs), g.checkSurroundings(procs, obs), g.checkShares(procs, obs), checkPinned(procs, obs))
}
