package pause

import (
	"context"
	"errors"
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

// filePlan says how the open file descriptions of an epoch come back: a live
// description that is put back to its state, or a new one.
type filePlan struct {
	snap  *snapshot
	live  *fileTable
	back  *stream.Restored // nil without TCP
	files job.FilePolicy
	other func(path string) bool // of Config.Undone
	ours  *process.Descriptions
	descs []planned    // of snap.descs
	made  map[int]bool // objects that were made anew, with their contents
	unix  *message.Unix
	udp   *message.UDP
	torn  bool     // sockets could not be made
	notes []string // what is not as it was
}

// planned is one description of the epoch.
type planned struct {
	*process.Descriptions
	id     int
	want   *image.Description
	live   *description // nil: made anew
	holder holder       // a process that had it, for paths
}

// undone reports whether somebody else has put the file at path back.
func (pl *filePlan) undone(path string) bool { return pl.other != nil && pl.other(path) }

// fd returns our descriptor of d, -1 without.
func (d *planned) fd() int { return d.FD(d.id) }

// holder is a place where the epoch has a description.
type holder struct {
	c   *captured
	num int
}

// planFiles matches the descriptions of the epoch that the processes of jobs
// had with live ones.
func planFiles(snap *snapshot, jobs []*undo, live *fileTable, back *stream.Restored) *filePlan {
	cfg := live.cfg
	pl := &filePlan{snap: snap, live: live, back: back, files: cfg.Files, other: cfg.Undone, descs: make([]planned, len(snap.descs)), made: map[int]bool{}}
	pl.ours = &process.Descriptions{
		Sys: live.sys, Want: snap.descs, Files: cfg.Files, Undone: pl.undone, Open: pl.openAgain, Object: pl.openObjectOf, PID: pl.pidOf, Find: pl.find,
		Note: func(text string) { pl.note("%s", text) },
	}
	holders := make([][]holder, len(snap.descs))
	for _, j := range jobs {
		for _, fd := range j.c.image.FDs {
			holders[fd.Desc-1] = append(holders[fd.Desc-1], holder{j.c, fd.Num})
		}
	}
	used := map[*description]bool{}
	for i := range pl.descs {
		d := &pl.descs[i]
		d.Descriptions, d.id, d.want = pl.ours, i+1, &snap.descs[i]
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
	pl.holdPassed(jobs)
	return pl
}

// keeps reports whether a live file can become what it was. That of an object, if it is
// kept, must still have its name, as contents go back to where the name leads. Seals cannot
// be taken off.
func (pl *filePlan) keeps(want *image.Description, h holder, o *openFile) bool {
	if want.Object == 0 {
		return !pl.madeAnew(want, h, o)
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

// sameDescription reports whether the live description l can become what want
// was.
func sameDescription(want *image.Description, l *description, t *fileTable) bool {
	if want.Kind != l.Kind {
		return want.Kind == image.FDExternal && t.hasEnded(l, want.Link)
	}
	o := l.holders[0]
	switch want.Kind {
	case image.FDExternal:
		return want.External == l.External
	case image.FDFile, image.FDMemfd:
		same, err := want.File.IsAt(o.path())
		return err == nil && same && want.Flags&unix.O_ACCMODE == l.id.mode&unix.O_ACCMODE // else it is opened anew, which reports the error
	case image.FDDevice, image.FDTTY:
		return want.Path == o.link && want.Flags&unix.O_ACCMODE == l.id.mode
	case image.FDPipe:
		return want.Pipe.Write == (l.id.mode == unix.O_WRONLY)
	case image.FDPty:
		return samePty(want, l)
	case image.FDFifo: // its name may have gone since
		return strings.TrimSuffix(want.Path, deleted) == strings.TrimSuffix(o.link, deleted) && want.Flags&unix.O_ACCMODE == l.id.mode
	case image.FDUnix, image.FDUnixPair:
		return l.unix != nil
	case image.FDUDP:
		return want.UDP.Local == l.id.name && (want.UDP.ShutR || !l.id.shutR) && (want.UDP.ShutW || !l.id.shutW) && !t.holdsBack(l)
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

// holdsBack reports whether a UDP socket has the begin of a datagram that would go out
// with the next one.
func (t *fileTable) holdsBack(l *description) bool {
	held := true // else it is made anew, and that tells
	_ = t.withDup(l, func(fd int) (err error) {
		held, err = message.HoldsBack(t.sys, fd)
		return err
	})
	return held
}

// splitPipes gives up pipes whose live ends do not belong together.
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

// open gets a descriptor of ours for every description that needs one. When
// there is no way to get one, the rank that had it is lost. Live ones come first:
// what is gone may be a second description of the same file.
func (pl *filePlan) open(lost *losses) {
	for _, live := range []bool{true, false} {
		for i := range pl.descs {
			d := &pl.descs[i]
			if d.fd() >= 0 || (d.live != nil) != live || d.want.TCP != nil || d.holder.c == nil || lost.has(d.holder.c.rank) {
				continue
			}
			if err := pl.openOne(d); err != nil {
				lost.add(d.holder.c.rank, d.named(err))
			}
		}
	}
	pl.loseSockets(lost, pl.openSockets())
}

func (pl *filePlan) openOne(d *planned) error {
	switch {
	case d.live != nil:
		fd, err := pl.live.dup(d.live.holders[0])
		if err != nil {
			return err
		}
		pl.ours.Keep(d.id, fd)
	case !isMessage(d.want.Kind):
		return pl.ours.Make(d.id)
	}
	return nil
}

// lendStreams adds the TCP sockets to our descriptors.
func (pl *filePlan) lendStreams() {
	for i := range pl.descs {
		d := &pl.descs[i]
		if d.want.TCP == nil || pl.back == nil {
			continue
		}
		if fd, ok := pl.back.Socket(d.want.TCP.Cookie); ok {
			pl.ours.Lend(d.id, fd)
		}
	}
}

// named adds the descriptor to an error.
func (d *planned) named(err error) error {
	return fmt.Errorf("descriptor %d (%s %s%s): %w", d.holder.num, d.want.Kind, d.want.Path, d.want.External, err)
}

// close gives our descriptors back.
func (pl *filePlan) close() error {
	return errors.Join(pl.ours.Close(), pl.closeSockets())
}

// reset puts the state of every live description back.
func (pl *filePlan) reset(ctx context.Context, lost *losses) error {
	for i := range pl.descs {
		if err := ctx.Err(); err != nil {
			return err
		}
		d := &pl.descs[i]
		if d.fd() < 0 || lost.has(d.holder.c.rank) {
			continue
		}
		if err := pl.ours.Reset(d.id); err != nil {
			lost.add(d.holder.c.rank, d.named(err))
		}
	}
	pl.loseSockets(lost, pl.fillSockets())
	return nil
}
