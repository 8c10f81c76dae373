package journal

import (
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// outdate makes other nodes forget the names in a directory that was played back. They do so when they
// see that the directory has changed, and they see that when they look up its own name. So it is
// enough that every directory on the way changes, and that the nodes look at the top.
func (p *player) outdate(d folder) {
	if !p.e.v.remote {
		return
	}
	if _, top := p.index.tops[d.id]; top {
		p.recheck(d.path)
	}
	st, err := fresh(d.fd, "")
	if err == nil {
		same := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Sec: st.Mtime.Sec, Nsec: int64(st.Mtime.Nsec)}}
		err = p.disk.do("utimes", func() error { return unix.UtimesNanoAt(unix.AT_FDCWD, procfs.OwnFD(d.fd), same, 0) })
	}
	if err != nil && !p.changed[d.id] { // only its owner may
		for name := range p.index.names[d.id] {
			p.recheck(path.Join(d.path, name))
		}
	}
}

// recheck has all nodes look a path up before their programs go on.
func (p *player) recheck(name string) {
	if err := p.e.v.recheck(name); err != nil {
		p.note("%v", err)
	}
}
