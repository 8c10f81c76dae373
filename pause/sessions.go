package pause

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// checkSessions finds processes whose session could not be restored: a session that is neither their
// own, nor their parent's, nor the one that their parent left after they were forked.
func checkSessions(procs []*tracee, obs *obstacles) error {
	type place struct{ pid, sid, before int }
	at := map[int]place{} // by pid of ours
	groups, lead := map[int]*tracee{}, map[int]bool{}
	outer := 0 // the session outside the tree, in which a restart creates the roots
	for _, q := range procs {
		st, err := proc.ReadStatus(q.pid)
		if err != nil {
			return err
		}
		p := place{st.Inner(), st.InnerSession(), outer}
		groups[st.InnerGroup()], lead[st.Inner()] = q, true
		parent, ok := at[q.parent]
		if ok {
			p.before = parent.sid
		} else if len(at) == 0 && p.sid != p.pid {
			outer, p.before = p.sid, p.sid
		}
		at[q.pid] = p
		if ok && p.sid != p.pid && p.sid != parent.sid && (parent.sid != parent.pid || p.sid != parent.before) {
			obs.add(q, "its session %d was not begun by a process above it", p.sid)
		}
	}
	for group, q := range groups {
		if group == 0 || lead[group] {
			continue
		}
		for _, p := range procs {
			zombies, err := process.Zombies(p.pid)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(zombies, func(z image.Zombie) bool { return z.PID == group }) {
				obs.addRetry(q, "its process group %d was begun by a process that has ended, and that its parent has not waited for yet", group)
			}
		}
	}
	return nil
}

// groups puts the processes back into their process groups, group leaders first.
func (rb *podRollback) groups(ctx context.Context) {
	pass := func(fn func(j *processRollback, st *proc.Status) error) {
		for _, j := range rb.jobs {
			if rb.lost.has(j.c.rank) {
				continue
			}
			st, err := proc.ReadStatus(j.p.pid)
			if err == nil {
				err = fn(j, st)
			}
			if err != nil {
				rb.lost.add(j.c.rank, fmt.Errorf("process group: %w", err))
			}
		}
	}
	pass(func(j *processRollback, st *proc.Status) error {
		im := &j.c.image
		if im.PGID == im.PID && st.InnerGroup() != im.PGID {
			return setGroup(ctx, j, 0)
		}
		return nil
	})
	pass(func(j *processRollback, st *proc.Status) error {
		if st.InnerGroup() == j.c.image.PGID || j.c.image.PGID == 0 {
			return nil
		}
		return setGroup(ctx, j, j.c.image.PGID)
	})
}

// setGroup has a process change its group; 0 creates a new group that it leads.
func setGroup(ctx context.Context, j *processRollback, group int) error {
	b := j.p.frozen.Batch(j.p.frozen.Leader())
	b.Call(unix.SYS_SETPGID, 0, uint64(group))
	return b.Run(ctx)
}

// checkProcFiles finds open files in /proc that belong to outside processes: after a restart no process
// has that pid, except init.
func (t *fileTable) checkProcFiles(procs []*tracee, obs *obstacles) error {
	var inner map[string]bool
	hasInit := false // the processes have a pid namespace of their own
	for _, o := range t.files {
		rest, ok := strings.CutPrefix(o.link, "/proc/")
		if !ok || o.stat.Mode&unix.S_IFMT != unix.S_IFREG && o.stat.Mode&unix.S_IFMT != unix.S_IFDIR {
			continue
		}
		pid, below, _ := strings.Cut(rest, "/")
		if _, err := strconv.Atoi(pid); err != nil {
			continue
		}
		if inner == nil {
			inner = map[string]bool{}
			for _, q := range procs {
				st, err := proc.ReadStatus(q.pid)
				if err != nil {
					return err
				}
				inner[strconv.Itoa(st.Inner())], hasInit = true, len(st.NSPid) > 1
			}
		}
		ofInit := hasInit && pid == "1" && !strings.Contains(below, "/") && o.stat.Mode&0o006 == 0o004 // what every init shows to all
		if !inner[pid] && !ofInit {
			obs.add(o.p, "descriptor %d (%s): a file of a process that is not captured", o.num, o.link)
		}
	}
	return nil
}
