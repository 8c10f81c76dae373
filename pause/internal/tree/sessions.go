package tree

import (
	"errors"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/proctree"
)

// checkSessions finds a process that a restart could not give both its parent and its session.
func checkSessions(procs []*Process, obs *Obstacles) error {
	images := make([]image.Process, len(procs))
	inner, holder := map[int]int{}, map[int]*Process{}
	status, err := Gather(procs, func(q *Process) (*procfs.Status, error) { return procfs.ReadStatus(q.PID) })
	if err != nil {
		return err
	}
	for i, q := range procs {
		st := status[i]
		var zombies []image.Zombie
		if q.hasZombies {
			if zombies, err = process.Zombies(q.PID); err != nil {
				return err
			}
		}
		images[i] = image.Process{PID: st.Inner(), PPID: inner[q.Parent], PGID: st.InnerGroup(), SID: st.InnerSession(), Zombies: zombies}
		inner[q.PID], holder[st.Inner()] = st.Inner(), q
		for _, z := range zombies {
			holder[z.PID] = q
		}
	}
	list := proctree.Of(images)
	_, err = proctree.Plan(list, proctree.OuterSession(list))
	if no, ok := errors.AsType[*proctree.SessionError](err); ok {
		obs.Add(holder[no.PID], "%v", no)
		return nil
	}
	return err
}
