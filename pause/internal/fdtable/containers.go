package fdtable

import (
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/fdkind"
)

// listServers adds the descriptors with which the servers of container images are started again.
func (t *Table) listServers() error {
	for _, s := range t.Containers.Servers {
		parent := t.Procs[slices.IndexFunc(t.Procs, func(p *fdkind.Process) bool { return p.PID == s.Parent })]
		p := &fdkind.Process{Rank: parent.Rank, PID: s.PID}
		var err error
		for i := 0; err == nil && i < len(s.FDs); i++ {
			_, err = t.look(p, s.FDs[i])
		}
		if err != nil {
			return fmt.Errorf("rank %d: %s: %w", p.Rank, s.Image.Exe, err)
		}
	}
	return nil
}

func (t *Table) describeServers() {
	for _, s := range t.Containers.Servers {
		s.Image.FDs = nil
		for _, num := range s.FDs {
			s.Image.FDs = append(s.Image.FDs, image.FD{Num: num, Desc: t.Find(s.PID, num).Desc})
		}
	}
}

// translate gives a descriptor that was opened in a container the pod's path, and decides whether a restart
// opens it in the container. The pod's mounts will do for most, and the file journal needs them for writers.
func (t *Table) translate(o *fdkind.Descriptor) {
	path, container := t.Containers.OpenFile(o.Info.MountID, o.Link, &o.Stat)
	regular, only := o.Format() == unix.S_IFREG, image.ContainerOnly(path)
	reads := o.Info.Flags&unix.O_ACCMODE == unix.O_RDONLY
	if (o.Format() == unix.S_IFDIR || regular && (only || reads && path != o.Link)) && o.P.PID != os.Getpid() {
		o.Container = container
	}
	if only && o.Container == 0 && (!regular || o.Stat.Nlink > 0) {
		t.Refuse(o, "a restart could not open it in the container's own file system: keep it in a directory that is bound from the node")
	}
	if path != o.Link || o.Container != 0 {
		o.Link, o.Inside = path, o.Link
	}
}
