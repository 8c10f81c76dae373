// Package proctree says how processes get back their parents, sessions and process groups. A checkpoint asks it
// whether that is possible; a restart and a rollback follow it. Source: credentials(7), setsid(2), setpgid(2),
// PR_SET_CHILD_SUBREAPER(2const).
package proctree

import (
	"cmp"
	"slices"

	"github.com/lampause/lampause/image"
)

// Process is the place of a process in its tree, by the ids of its pid namespace.
type Process struct {
	PID, Group, Session int
	Parent              int // 0: init

	Zombie bool
	Status int // of a zombie
}

// Of lists the running processes of an image, parents first, and then the zombies that must be created along with
// them. The other zombies share the group of their parent, which can fork them at any time.
func Of(images []image.Process) (list []Process) {
	var zombies []Process
	groups, ordinary := map[int]bool{}, map[int]bool{}
	for i := range images {
		im := &images[i]
		if im.Exited != nil {
			continue
		}
		p := Process{PID: im.PID, Parent: im.PPID, Group: im.PGID, Session: im.SID}
		if im.OrphanOf != nil {
			p.Parent = 0
		}
		list, groups[p.Group] = append(list, p), true
		for _, z := range im.Zombies {
			zombies = append(zombies, zombie(p, z))
			groups[z.Group], ordinary[z.PID] = true, z.Group == 0 && z.Session == 0
		}
	}
	return append(list, slices.DeleteFunc(zombies, func(z Process) bool { return ordinary[z.PID] && !groups[z.PID] })...)
}

func zombie(parent Process, z image.Zombie) Process {
	p := Process{PID: z.PID, Parent: parent.PID, Group: cmp.Or(z.Group, parent.Group), Session: parent.Session, Zombie: true, Status: z.Status}
	if z.Leads {
		p.Session = z.PID
	} else if z.Session != 0 {
		p.Group, p.Session = z.Group, max(z.Session, 0)
	}
	return p
}

// OuterSession returns the id of the session that the program was started in, which a restart replaces with its
// own. It is that of the first process, or 0 if the leader of that session is in the list.
func OuterSession(list []Process) int {
	if len(list) == 0 || slices.ContainsFunc(list, func(p Process) bool { return p.PID == list[0].Session }) {
		return 0
	}
	return list[0].Session
}
