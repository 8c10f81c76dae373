package tree

import (
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
)

// checkSessions finds processes whose session could not be restored: a session that is neither their
// own, nor their parent's, nor the one that their parent left after they were forked.
func checkSessions(procs []*Process, obs *Obstacles) error {
	type place struct{ pid, sid, before int }
	at := map[int]place{} // by pid of ours
	groups, lead := map[int]*Process{}, map[int]bool{}
	outer := 0 // the session outside the tree, in which a restart creates the roots
	for _, q := range procs {
		st, err := procfs.ReadStatus(q.PID)
		if err != nil {
			return err
		}
		p := place{st.Inner(), st.InnerSession(), outer}
		groups[st.InnerGroup()], lead[st.Inner()] = q, true
		parent, ok := at[q.Parent]
		if ok {
			p.before = parent.sid
		} else if len(at) == 0 && p.sid != p.pid {
			outer, p.before = p.sid, p.sid
		}
		at[q.PID] = p
		if ok && p.sid != p.pid && p.sid != parent.sid && (parent.sid != parent.pid || p.sid != parent.before) {
			obs.Add(q, "its session %d was not begun by a process above it", p.sid)
		}
	}
	for group, q := range groups {
		if group == 0 || lead[group] {
			continue
		}
		for _, p := range procs {
			zombies, err := process.Zombies(p.PID)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(zombies, func(z image.Zombie) bool { return z.PID == group }) {
				obs.AddRetry(q, "its process group %d was begun by a process that has ended, and that its parent has not waited for yet", group)
			}
		}
	}
	return nil
}
