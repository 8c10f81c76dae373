package fdtable

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/socket"
)

// Check looks for obstacles to a rollback of the descriptors before anything is changed. pids are all
// live processes of the pod.
//
// Expected errors: *tree.Refusal.
func Check(e *fdkind.Epoch, pids []int) error {
	err, obs := errors.Join(checkLeases(e), checkLocks(e, pids)), &tree.Obstacles{}
	for _, k := range fdkind.All {
		if k.CheckRollback != nil {
			found, failed := k.CheckRollback(e)
			obs.List, err = append(obs.List, found...), errors.Join(err, failed)
		}
	}
	return errors.Join(err, obs.Err())
}

// Plan says which live open file descriptions can be reused for those of an epoch. Package process
// creates the others and does the rest.
type Plan struct {
	fdkind.Plan
	epoch *fdkind.Epoch
	ours  *process.Descriptions
}

// Plan matches the descriptions of the epoch with live ones, and tells ours of both; ours.Undone must be set.
// keeps reports whether a live file can be reset to the object that want has.
func (t *Table) Plan(e *fdkind.Epoch, ours *process.Descriptions, keeps func(want *image.Description, o *fdkind.Descriptor) bool) *Plan {
	pl := &Plan{fdkind.Plan{Live: &t.Inventory, Descs: make([]fdkind.Planned, len(e.Descs))}, e, ours}
	ours.Sys, ours.Want, ours.Root, ours.Files = t.Sys, e.Descs, e.Root, e.Files
	ours.PID, ours.Bound, ours.MakeWay, ours.Datagrams = e.PIDOf, t.Bound(), pl.MakeWay, t.Streams.Datagrams()
	type holder struct{ pid, num int }
	holders := make([][]holder, len(e.Descs))
	for _, q := range e.Procs {
		ours.Procs = append(ours.Procs, q.Image)
		for _, fd := range q.Image.FDs {
			holders[fd.Desc-1] = append(holders[fd.Desc-1], holder{q.PID, fd.Num})
		}
	}
	used := map[int]bool{}
	for i := range pl.Descs {
		d := &pl.Descs[i]
		d.Want, d.Holder = &e.Descs[i], e.Procs[0].PID // stands in for those that are only in flight
		for _, h := range holders[i] {
			d.Holder = h.pid
			o := t.Find(h.pid, h.num)
			if o == nil || used[o.Desc] || !t.reusable(d.Want, t.Descs[o.Desc-1]) {
				continue
			}
			if d.Want.Object != 0 && keeps(d.Want, o) || d.Want.Object == 0 && !pl.madeAnew(d.Want, o) && !pl.misnamed(d.Want, o) {
				d.Live, used[o.Desc] = t.Descs[o.Desc-1], true
				break
			}
		}
	}
	for _, k := range fdkind.All {
		if k.Regroup != nil {
			k.Regroup(&pl.Plan)
		}
	}
	return pl
}

// reusable reports whether the live description l can be reset to the state want.
func (t *Table) reusable(want *image.Description, l *fdkind.Description) bool {
	k := fdkind.Of(want)
	alike := k.Foreign || want.Kind == l.Kind && (want.Flags^l.Flags)&process.FixedFlags == 0
	return alike && k.Reusable != nil && k.Reusable(&t.Inventory, want, l.Holders[0])
}

// madeAnew reports whether restoring the files had to recreate this one, because the live file cannot
// get a name again.
func (pl *Plan) madeAnew(want *image.Description, o *fdkind.Descriptor) bool {
	if want.File == nil || want.File.Deleted || o.Stat.Nlink > 0 || !pl.ours.Undone(want.Path) {
		return false
	}
	var now unix.Stat_t
	at := procfs.Root(o.P.PID) + want.Path
	return unix.Lstat(at, &now) == nil && (now.Ino != o.Stat.Ino || now.Dev != o.Stat.Dev) && fdkind.Recreated(want, at)
}

// misnamed reports whether a file got its name back as a new link, or from another node. The live description would go on
// showing the name that it had here last, and the next checkpoint would note that.
func (pl *Plan) misnamed(want *image.Description, o *fdkind.Descriptor) bool {
	if want.File == nil || want.File.Deleted || !pl.ours.Undone(want.Path) {
		return false
	}
	link, err := os.Readlink(o.Path())
	return err == nil && link != want.Path && (o.Renamed && o.Link == want.Path || process.OnNFS(o.Path()))
}

// NoteSince reports the files that were opened for writing since the epoch and are closed now: what was
// written to them stays. kept has the names of the epoch's objects; its other paths are added.
func (pl *Plan) NoteSince(kept map[string]bool) {
	for _, d := range pl.Descs {
		kept[d.Want.Path] = true
	}
	for _, d := range pl.Discarded() {
		if o := d.Holders[0]; d.Writable() && o.Stat.Nlink > 0 && !kept[o.Link] && !pl.ours.Undone(o.Link) && pl.ours.Guard.Reports(o.Link) {
			pl.ours.Note(job.Notef(job.NoteFile, "%s was opened for writing since the epoch: what was written to it stays", o.Link))
		}
	}
}

// Supply gives package process the descriptions that stay and the TCP sockets of back, which may be nil,
// and frees the names that new sockets need.
func (pl *Plan) Supply(ctx context.Context, back *socket.Restored) error {
	if err := pl.forgetWritten(); err != nil {
		return err
	}
	for i := range pl.Descs {
		switch d := &pl.Descs[i]; {
		case d.Want.TCP != nil && back != nil:
			if file := back.File(d.Want.TCP.Cookie); file != nil {
				pl.ours.LendFile(i+1, file)
			}
		case d.Live != nil:
			o := d.Live.Holders[0]
			fd, err := o.Dup()
			if err == nil {
				pl.ours.Keep(i+1, fd)
				err = pl.ours.Trim()
			}
			if err != nil {
				return fmt.Errorf("%v: %w", o, err)
			}
		}
	}
	return pl.FreeNames(ctx)
}

// forgetWritten drops what this node has cached of the files that are open for writing now, and will be closed.
func (pl *Plan) forgetWritten() error {
	for _, l := range pl.Live.Descs {
		o := l.Holders[0]
		if l.Kind != image.FDFile || l.Flags&unix.O_ACCMODE == unix.O_RDONLY || o.Format() != unix.S_IFREG {
			continue
		}
		if err := l.WithDup(process.ForgetContents); err != nil {
			return fmt.Errorf("drop the cached contents of %s: %w", o.Link, err)
		}
	}
	return nil
}

// errLostTerminal means that only a restart helps: a process gets its controlling terminal only by
// inheritance or as session leader.
var errLostTerminal = errors.New("its terminal was closed or given up since the epoch, and only a restart gives it back")

// KeepsTerminal returns errLostTerminal if the process has lost a terminal that it cannot get back.
func KeepsTerminal(pid int, im *image.Process) error {
	if im.Terminal == 0 || im.SID == im.PID {
		return nil
	}
	stat, err := procfs.ReadStat(pid)
	if err == nil && stat.TTY == 0 {
		err = errLostTerminal
	}
	return err
}

// Control gives sessions their controlling terminals back. Only a session leader can acquire one; any
// other process that has given up its terminal since the epoch is lost.
func (pl *Plan) Control(ctx context.Context) error {
	for _, q := range pl.epoch.Procs {
		if err := pl.controlOne(ctx, q); err != nil {
			return fmt.Errorf("process %d: terminal: %w", q.Image.PID, err)
		}
	}
	return nil
}

func (pl *Plan) controlOne(ctx context.Context, q *fdkind.Process) error {
	want, now := q.Image.Terminal, pl.Live.Control[q.PID]
	if want == 0 && now == (fdkind.FileKey{}) {
		return nil
	}
	stat, err := procfs.ReadStat(q.PID) // it may have lost it when descriptors were closed
	if err != nil {
		return err
	}
	if key, lives := pl.TerminalOf(want); stat.TTY != 0 && (!lives || key != now) {
		if err := process.LeaveControl(ctx, q.Frozen); err != nil {
			return err
		}
		stat.TTY = 0
	}
	switch {
	case want == 0:
		return nil
	case stat.TTY == 0 && stat.Session != q.PID:
		return errLostTerminal
	case stat.TTY == 0:
		if err := process.Control(ctx, q.Frozen, pl.ours.Controlling(want)); err != nil {
			return err
		}
	}
	return pl.ours.OpenControl(ctx, q.Frozen, want)
}
