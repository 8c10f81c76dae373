package tree

import (
	"errors"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/container"
)

// Outer returns the parent of the first rank. It is outside of all containers of the pod.
func (g *Tree) Outer() (int, error) {
	pid := g.ranks[0].PID
	if frozen := g.List(); len(frozen) > 0 { // that rank may have ended
		pid = frozen[0].PID
	}
	st, err := procfs.ReadStat(pid)
	if err != nil {
		return 0, err
	}
	return st.PPid, nil
}

// Servers returns the FUSE servers of container images, which Freeze has left running.
func (g *Tree) Servers() (all []container.Process) {
	for _, q := range g.List() {
		all = append(all, q.servers...)
	}
	return all
}

// surveyContainers sets Containers.
//
// Expected errors: *Refusal, after which the processes must not be examined further.
func (g *Tree) surveyContainers(procs []*Process) error {
	if g.Containers = (container.Set{}); len(procs) == 0 {
		return nil
	}
	outer, err := g.Outer()
	if err != nil {
		return err
	}
	list := make([]container.Process, len(procs))
	for i, q := range procs {
		list[i] = container.Process{PID: q.PID, Parent: q.Parent}
	}
	g.Containers, err = container.Survey(outer, list, g.Servers())
	return g.Refuse(err)
}

// Refuse turns a *container.Obstacle into a *Refusal, and returns other errors as they are.
func (g *Tree) Refuse(err error) error {
	o, ok := errors.AsType[*container.Obstacle](err)
	if !ok {
		return err
	}
	obs := &Obstacles{Retry: o.Retry}
	obs.AddRetry(g.Known(o.PID), "%s", o.Text)
	return obs.Err()
}
