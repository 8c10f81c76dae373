package playback

import (
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// outdate makes other nodes forget the names in a directory that was played back. They do so when they
// see that the directory has changed, and they see that when they look up its own name. So it is
// enough that every directory on the way changes, and that the nodes look at the top.
func (p *player) outdate(d vfs.Dir) {
	if !p.e.Volume.Remote {
		return
	}
	if _, top := p.index.Tops[d.ID]; top {
		p.recheck(d.Path)
	}
	st, err := vfs.StatFresh(d.FD, "")
	if err == nil {
		same := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Sec: st.Mtime.Sec, Nsec: int64(st.Mtime.Nsec)}}
		err = p.disk.Do("utimes", func() error { return unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(d.FD), same, 0) })
	}
	if err != nil && !p.changed[d.ID] { // only its owner may
		for name := range p.index.Names[d.ID] {
			p.recheck(path.Join(d.Path, name))
		}
	}
}

// recheck has all nodes look a path up before their programs go on.
func (p *player) recheck(name string) {
	if err := p.e.Volume.Recheck(name); err != nil {
		p.note("%v", err)
	}
}
