package pause

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/internal/stream/message"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
)

// filePlan says which live open file descriptions can be reused for those of an epoch. Package process
// creates the others and does the rest.
type filePlan struct {
	snap  *snapshot
	live  *fileTable
	back  *stream.Restored // nil without TCP
	files job.FilePolicy
	other func(path string) bool // of Config.Undone
	ours  *process.Descriptions
	descs []planned    // of snap.descs
	made  map[int]bool // objects that were made anew, with their contents
	notes []job.Note   // what is not as it was
}

// planned is one description of the epoch.
type planned struct {
	*process.Descriptions
	id     int
	want   *image.Description
	live   *description // nil: made anew
	holder holder       // a process that had it, for paths
}

// undone reports whether the file at path was restored by the caller (Config.Undone).
func (pl *filePlan) undone(path string) bool { return pl.other != nil && pl.other(path) }

// fd returns our descriptor of d, -1 without.
func (d *planned) fd() int { return d.FD(d.id) }

// holder is a descriptor that referred to a description at the epoch.
type holder struct {
	c   *captured
	num int
}

// planFiles matches the descriptions of the epoch that the processes of jobs
// had with live ones.
func planFiles(snap *snapshot, jobs []*processRollback, live *fileTable, back *stream.Restored) *filePlan {
	cfg := live.cfg
	pl := &filePlan{snap: snap, live: live, back: back, files: cfg.Files, other: cfg.Undone, descs: make([]planned, len(snap.descs)), made: map[int]bool{}}
	pl.ours = &process.Descriptions{
		Sys: live.sys, Want: snap.descs, Files: cfg.Files, Undone: pl.undone, NowIs: snap.nowIs, Object: pl.openObjectOf, PID: pl.pidOf,
		Note: pl.note, Bound: live.bound(), MakeWay: pl.makeWay, Permit: cfg.Permit,
	}
	if cfg.Guard != nil {
		pl.ours.Guard = cfg.Guard()
	}
	holders := make([][]holder, len(snap.descs))
	var first holder // stands in for those that are only in flight
	for _, j := range jobs {
		if first.c == nil {
			first.c, pl.ours.Root = j.c, proc.Root(j.c.pid)
		}
		pl.ours.Procs = append(pl.ours.Procs, &j.c.image)
		for _, fd := range j.c.image.FDs {
			holders[fd.Desc-1] = append(holders[fd.Desc-1], holder{j.c, fd.Num})
		}
	}
	used := map[*description]bool{}
	for i := range pl.descs {
		d := &pl.descs[i]
		d.Descriptions, d.id, d.want, d.holder = pl.ours, i+1, &snap.descs[i], first
		for _, h := range holders[i] {
			d.holder = h
			o := live.find(h.c.pid, h.num)
			if o == nil {
				continue
			}
			l := live.descs[o.desc-1]
			if !used[l] && sameDescription(d.want, l, live) && pl.keeps(d.want, h, o) {
				d.live, used[l] = l, true
				break
			}
		}
	}
	pl.matchNetlinks()
	pl.splitPipes()
	pl.splitPtys()
	pl.splitSockets()
	return pl
}

// keeps reports whether a live file can be reset to its state at the epoch. The file of a kept object
// must still have its name, because contents are restored by name. Seals cannot be removed.
func (pl *filePlan) keeps(want *image.Description, h holder, o *openFile) bool {
	if want.Object == 0 {
		return !pl.madeAnew(want, h, o) && !pl.misnamed(want, o)
	}
	x := pl.snap.objects[want.Object-1]
	switch x.Kind {
	case image.ObjectMapped:
		return leads(proc.Root(h.c.pid), want.Path, &o.stat)
	case image.ObjectMemfd:
		fd, err := unix.Open(o.path(), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return false // making it anew reports the error
		}
		defer func() { _ = unix.Close(fd) }() // read only
		seals, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0)
		return err == nil && seals&^x.Seals == 0
	}
	return true
}

// sameDescription reports whether the live description l can be reset to the state want.
func sameDescription(want *image.Description, l *description, t *fileTable) bool {
	if want.Kind != l.Kind {
		return want.Kind == image.FDExternal && t.hasEnded(l, want.Link)
	}
	if want.Kind == image.FDExternal {
		return want.External == l.External
	}
	if (want.Flags^l.Flags)&process.FixedFlags != 0 {
		return false
	}
	o := l.holders[0]
	switch want.Kind {
	case image.FDFile, image.FDMemfd:
		same, err := want.File.IsAt(o.path())
		return err == nil && same // else it is opened anew, which reports the error
	case image.FDDevice, image.FDTTY:
		return want.Path == o.link
	case image.FDPipe: // splitPipes has the rest
		return true
	case image.FDPty:
		return samePty(want, l)
	case image.FDFifo: // its name may have gone since
		return strings.TrimSuffix(want.Path, deleted) == strings.TrimSuffix(o.link, deleted)
	case image.FDUnix, image.FDUnixPair:
		return l.unix != nil
	case image.FDUDP:
		return want.UDP.Family == l.id.family && want.UDP.Local == l.id.name &&
			(want.UDP.ShutR || !l.id.shutR) && (want.UDP.ShutW || !l.id.shutW) && !t.holdsBack(l)
	case image.FDNetlink:
		return sameNetlink(want.Netlink, l.Netlink)
	case image.FDEventfd:
		return want.Event.Semaphore == o.info.EventSemaph
	case image.FDTimerfd:
		return want.Timer.Clock == o.info.TimerClock
	case image.FDSignalfd:
		return want.SigMask == o.info.SigMask
	case image.FDPidfd:
		return samePidfd(want, o)
	case image.FDEpoll:
		return t.removable(o)
	}
	return false
}

// holdsBack reports whether a UDP socket holds the first part of a datagram that would go out with the next one.
func (t *fileTable) holdsBack(l *description) bool {
	held := true // on an error it is recreated, which reports the error
	_ = t.withDup(l, func(fd int) (err error) {
		held, err = message.HoldsBack(t.sys, fd)
		return err
	})
	return held
}

// splitPipes marks for recreation the pipes whose live ends do not belong together.
func (pl *filePlan) splitPipes() {
	inode := map[uint64]uint64{} // of the epoch -> live
	bad := map[uint64]bool{}
	for i := range pl.descs {
		d := &pl.descs[i]
		if d.want.Kind != image.FDPipe {
			continue
		}
		id := d.want.Pipe.ID
		if d.live == nil {
			bad[id] = true
			continue
		}
		if ino, ok := inode[id]; ok && ino != d.live.id.ino {
			bad[id] = true
		}
		inode[id] = d.live.id.ino
	}
	for i := range pl.descs {
		if d := &pl.descs[i]; d.want.Kind == image.FDPipe && bad[d.want.Pipe.ID] {
			d.live = nil
		}
	}
}

// keep gives package process the descriptions that stay, and the TCP sockets.
func (pl *filePlan) keep() error {
	for i := range pl.descs {
		switch d := &pl.descs[i]; {
		case d.want.TCP != nil && pl.back != nil:
			if fd, ok := pl.back.Socket(d.want.TCP.Cookie); ok {
				pl.ours.Lend(d.id, fd)
			}
		case d.live != nil:
			o := d.live.holders[0]
			fd, err := pl.live.dup(o)
			if err != nil {
				return fmt.Errorf("rank %d descriptor %d (%s): %w", o.p.Rank, o.num, o.link, err)
			}
			pl.ours.Keep(d.id, fd)
		}
	}
	return nil
}

// forgetWritten drops what this node has cached of the files that are open for writing now, and will be closed.
func (pl *filePlan) forgetWritten() error {
	for _, l := range pl.live.descs {
		o := l.holders[0]
		if l.Kind != image.FDFile || l.Flags&unix.O_ACCMODE == unix.O_RDONLY || o.stat.Mode&unix.S_IFMT != unix.S_IFREG {
			continue
		}
		if err := pl.live.withDup(l, process.ForgetContents); err != nil {
			return fmt.Errorf("drop the cached contents of %s: %w", o.link, err)
		}
	}
	return nil
}
