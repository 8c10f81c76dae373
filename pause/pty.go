package pause

import (
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/stream/pty"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// ownPty is a pseudo-terminal whose master the processes have.
type ownPty struct {
	device  uint64 // of the terminal
	session int    // that it controls, 0 for none
	front   int    // the process group in its foreground
	mode    uint32
	uid     uint32
	gid     uint32
}

// ptyID is PtyEnd.ID of a terminal, 0 for none.
func ptyID(terminal fileKey) uint64 { return terminal.dev<<32 | terminal.ino }

// findPtys finds the pseudo-terminals that belong to the program: those whose master the processes
// have, and those whose master is closed.
func (t *fileTable) findPtys(ctx context.Context, procs []*tree.Process, obs *tree.Obstacles) error {
	t.ptys, t.control, t.outer, t.groups = map[fileKey]*ownPty{}, map[int]fileKey{}, map[int]uint64{}, map[int]int{}
	var terminals []*openFile
	for _, o := range t.files {
		if o.stat.Mode&unix.S_IFMT != unix.S_IFCHR || o.info.Flags&unix.O_PATH != 0 {
			continue
		}
		if o.stat.Rdev != unix.Mkdev(5, 2) {
			if major := unix.Major(o.stat.Rdev); o.stat.Rdev == unix.Mkdev(5, 0) || major >= 136 && major <= 143 {
				terminals = append(terminals, o)
			}
			continue
		}
		o.master = true
		if err := t.withFile(o, func(fd int) error { return t.findMaster(o, fd) }); err != nil {
			return err
		}
	}
	if len(t.ptys) > 0 {
		if err := t.findControlled(procs, obs); err != nil {
			return err
		}
	}
	for _, o := range terminals {
		if o.info.Flags&unix.O_CLOEXEC != 0 { // or so /proc says
			closes, err := process.ClosesOnExec(ctx, o.p.Frozen, o.num)
			if err != nil {
				return err
			}
			if !closes {
				o.info.Flags &^= unix.O_CLOEXEC
			}
		}
		if err := t.findTerminal(o, obs); err != nil {
			return err
		}
	}
	return nil
}

// withFile calls fn with a duplicate of a descriptor.
func (t *fileTable) withFile(o *openFile, fn func(fd int) error) error {
	fd, err := t.dup(o)
	if err != nil {
		return err
	}
	return errors.Join(fn(fd), unix.Close(fd))
}

// findMaster notes the terminal of a master, of which fd is a duplicate.
func (t *fileTable) findMaster(o *openFile, fd int) error {
	st, err := pty.Identify(t.sys, fd)
	if err != nil {
		return err
	}
	session, front, err := pty.Session(fd)
	o.terminal = fileKey{st.Dev, st.Ino}
	t.ptys[o.terminal] = &ownPty{device: st.Rdev, session: session, front: front, mode: st.Mode & 0o7777, uid: st.Uid, gid: st.Gid}
	return err
}

// findControlled finds the processes whose terminal is one of the program's own. Two terminals may have
// the same device number, for example in two containers; the session tells them apart.
func (t *fileTable) findControlled(procs []*tree.Process, obs *tree.Obstacles) error {
	inside := map[int]bool{}
	for _, q := range procs {
		inside[q.PID] = true
	}
	for _, q := range procs {
		stat, err := proc.ReadStat(q.PID)
		if err != nil {
			return err
		}
		if t.groups[q.PID] = stat.PGrp; stat.TTY == 0 {
			continue
		}
		device := uint64(uint32(stat.TTY)) //nolint:gosec // as the kernel writes it
		for key, p := range t.ptys {
			if p.session != stat.Session || p.device != device {
				continue
			}
			if t.control[q.PID] = key; !inside[stat.Session] {
				obs.Add(q, "its terminal is a pseudo-terminal of the program's own, and who began its session is not captured")
			}
		}
		if t.control[q.PID] == (fileKey{}) {
			t.outer[q.PID] = device
		}
	}
	return nil
}

// findTerminal finds out whether a terminal is one of the program's own.
func (t *fileTable) findTerminal(o *openFile, obs *tree.Obstacles) error {
	key := fileKey{o.stat.Dev, o.stat.Ino}
	if t.ptys[key] != nil {
		o.terminal = key
		return nil
	}
	err := t.withFile(o, func(fd int) error {
		if o.hungUp = pty.HungUp(fd); o.hungUp {
			return nil
		}
		if o.stat.Rdev != unix.Mkdev(5, 0) || len(t.ptys) == 0 {
			return nil
		}
		device, err := unix.IoctlGetInt(fd, unix.TIOCGDEV)
		if err != nil {
			return err
		}
		t.findControl(o, uint64(uint32(device)), obs) //nolint:gosec // as the kernel writes it
		return nil
	})
	if err != nil || !o.hungUp {
		return err
	}
	given, err := t.fromOutside(o) // it inspects us too, so our duplicate must be closed
	if !given {
		o.terminal = key
	}
	return err
}

// findControl finds the terminal with the given device number that was opened as /dev/tty. Most likely
// it is the controlling terminal of the process that holds the descriptor.
func (t *fileTable) findControl(o *openFile, device uint64, obs *tree.Obstacles) {
	if t.outer[o.p.PID] == device {
		return
	}
	if key := t.control[o.p.PID]; key != (fileKey{}) && t.ptys[key].device == device {
		o.terminal = key
		return
	}
	for key, p := range t.ptys {
		if p.device != device {
			continue
		}
		if slices.Contains(slices.Collect(maps.Values(t.outer)), device) {
			obs.Add(o.p, "descriptor %d (%s): two terminals have its number, and which it is cannot be told", o.num, o.link)
			return
		}
		o.terminal = key
	}
}

// describeFronts records the foreground process group of each session's terminal, by the ids that the
// processes see.
func (s *snapshot) describeFronts(t *fileTable) {
	for i, d := range t.descs {
		if p := t.ptys[d.holders[0].terminal]; d.Pty != nil && d.Pty.Master && p.session != 0 {
			for _, c := range s.procs {
				if t.groups[c.pid] == p.front {
					s.descs[i].Pty.Front = c.image.PGID
				}
			}
		}
	}
}

// capturePty describes an end of a pseudo-terminal. The state of both ends is recorded with the master.
func (t *fileTable) capturePty(d *description, o *openFile, obs *tree.Obstacles) error {
	d.Path = o.link
	d.Pty = &image.PtyEnd{ID: ptyID(o.terminal), Master: o.master, HungUp: o.hungUp, Control: o.stat.Rdev == unix.Mkdev(5, 0)}
	if !o.master {
		return nil
	}
	p := t.ptys[o.terminal]
	d.Pty.Mode, d.Pty.UID, d.Pty.GID = p.mode, p.uid, p.gid
	return t.withDup(d, func(master int) (err error) {
		terminal := -1
		for _, x := range t.files {
			if x.terminal != o.terminal || x.master {
				continue
			}
			if terminal, err = t.dup(x); err != nil {
				return err
			}
			defer func() { err = errors.Join(err, unix.Close(terminal)) }()
			break
		}
		d.Terminal, err = pty.Describe(t.sys, master, terminal, d.Pty)
		if errors.Is(err, pty.ErrBusy) {
			obs.AddRetry(o.p, "descriptor %d (%s): %v", o.num, o.link, pty.ErrBusy)
			return nil
		}
		// Restoring opens and closes a session's terminal: that must be permitted and go unnoticed.
		if err == nil && terminal < 0 && p.session != 0 && (!d.Pty.Ended || d.Pty.Locked) {
			obs.Add(o.p, "descriptor %d (%s): a session has its terminal, which is locked, was never opened, or is open outside only", o.num, o.link)
		}
		return err
	})
}
