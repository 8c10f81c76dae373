package fdkind

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/pty"
)

var ptyKind = Kind{
	Name: image.FDPty, Format: unix.S_IFCHR,
	Survey: func(t *Inventory) error { return during("pseudo-terminals", findPtys(t)) },
	Match: func(_ *Inventory, o *Descriptor) (bool, error) {
		o.ID.FileKey = cmp.Or(o.terminal, o.ID.FileKey)
		return o.terminal != FileKey{}, nil
	},
	Capture: capturePty, Reusable: samePty, Regroup: splitPtys, CreateGroup: makePty, Reset: resetPty,
}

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
func ptyID(terminal FileKey) uint64 { return terminal.Dev<<32 | terminal.Ino }

// IsTerminal reports whether o is /dev/tty or the slave of a pseudo-terminal.
func (o *Descriptor) IsTerminal() bool {
	major := unix.Major(o.Stat.Rdev)
	return o.opensDevice() && (o.Stat.Rdev == unix.Mkdev(5, 0) || major >= 136 && major <= 143)
}

func (o *Descriptor) opensDevice() bool {
	return o.Format() == unix.S_IFCHR && o.Info.Flags&unix.O_PATH == 0
}

// findPtys finds the pseudo-terminals that belong to the program: those whose master the processes
// have, and those whose master is closed.
func findPtys(t *Inventory) error {
	t.ptys, t.Control, t.outer, t.groups = map[FileKey]*ownPty{}, map[int]FileKey{}, map[int]uint64{}, map[int]int{}
	for _, o := range t.Files {
		if o.master = o.opensDevice() && o.Stat.Rdev == unix.Mkdev(5, 2); !o.master {
			continue
		}
		if err := o.withDup(func(fd int) error { return findMaster(t, o, fd) }); err != nil {
			return err
		}
	}
	if len(t.ptys) > 0 {
		if err := findControlled(t); err != nil {
			return err
		}
	}
	for _, o := range t.Files {
		if !o.IsTerminal() {
			continue
		}
		if err := findTerminal(t, o); err != nil {
			return err
		}
	}
	return nil
}

// findMaster notes the terminal of a master, of which fd is a duplicate.
func findMaster(t *Inventory, o *Descriptor, fd int) error {
	st, err := pty.Identify(t.Sys, fd)
	if err != nil {
		return err
	}
	session, front, err := pty.Session(fd)
	o.terminal = FileKey{st.Dev, st.Ino}
	t.ptys[o.terminal] = &ownPty{device: st.Rdev, session: session, front: front, mode: st.Mode & 0o7777, uid: st.Uid, gid: st.Gid}
	return err
}

// findControlled finds the processes whose terminal is one of the program's own. Two terminals may have
// the same device number, for example in two containers; the session tells them apart.
func findControlled(t *Inventory) error {
	for _, q := range t.Procs {
		stat, err := procfs.ReadStat(q.PID)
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
			if t.Control[q.PID] = key; !slices.ContainsFunc(t.Procs, func(l *Process) bool { return l.PID == stat.Session }) {
				t.refuseProcess(q, "its terminal is a pseudo-terminal of the program's own, and who began its session is not captured")
			}
		}
		if t.Control[q.PID] == (FileKey{}) {
			t.outer[q.PID] = device
		}
	}
	return nil
}

// findTerminal finds out whether a terminal is one of the program's own.
func findTerminal(t *Inventory, o *Descriptor) error {
	key := o.Key()
	if t.ptys[key] != nil {
		o.terminal = key
		return nil
	}
	err := o.withDup(func(fd int) error {
		if o.hungUp = pty.HungUp(fd); o.hungUp {
			return nil
		}
		if o.Stat.Rdev != unix.Mkdev(5, 0) || len(t.ptys) == 0 {
			return nil
		}
		device, err := unix.IoctlGetInt(fd, unix.TIOCGDEV)
		if err != nil {
			return err
		}
		findControl(t, o, uint64(uint32(device))) //nolint:gosec // as the kernel writes it
		return nil
	})
	if err != nil || !o.hungUp {
		return err
	}
	given, err := fromOutside(t, o) // it inspects us too, so our duplicate must be closed
	if !given {
		o.terminal = key
	}
	return err
}

// findControl finds the terminal with the given device number that was opened as /dev/tty. Most likely
// it is the controlling terminal of the process that holds the descriptor.
func findControl(t *Inventory, o *Descriptor, device uint64) {
	if t.outer[o.P.PID] == device {
		return
	}
	if key := t.Control[o.P.PID]; key != (FileKey{}) && t.ptys[key].device == device {
		o.terminal = key
		return
	}
	for key, p := range t.ptys {
		if p.device != device {
			continue
		}
		if slices.Contains(slices.Collect(maps.Values(t.outer)), device) {
			t.Refuse(o, "two terminals have its number, and which it is cannot be told")
			return
		}
		o.terminal = key
	}
}

// DescribeTerminals records the controlling terminals of images, which is by pid, and the foreground group of each
// terminal, by the id that the processes see.
func (t *Inventory) DescribeTerminals(images map[int]*image.Process) {
	inner := map[int]int{}
	for pid, im := range images {
		im.Terminal, inner[t.groups[pid]] = ptyID(t.Control[pid]), im.PGID
	}
	for _, d := range t.Descs {
		if d.Pty == nil || !d.Pty.Master {
			continue
		}
		p := t.ptys[d.Holders[0].terminal]
		if group, ok := inner[p.front]; ok && p.session != 0 {
			d.Pty.Front = group
		}
	}
}

// capturePty describes an end of a pseudo-terminal. The state of both ends is recorded with the master.
func capturePty(t *Inventory, d *Description, o *Descriptor) error {
	d.Path = o.Link
	d.Pty = &image.PtyEnd{ID: ptyID(o.terminal), Master: o.master, HungUp: o.hungUp, Control: o.Stat.Rdev == unix.Mkdev(5, 0)}
	if !o.master {
		return nil
	}
	p := t.ptys[o.terminal]
	d.Pty.Mode, d.Pty.UID, d.Pty.GID = p.mode, p.uid, p.gid
	return d.WithDup(func(master int) (err error) {
		terminal := -1
		if i := slices.IndexFunc(t.Files, func(x *Descriptor) bool { return x.terminal == o.terminal && !x.master }); i >= 0 {
			if terminal, err = t.Files[i].Dup(); err != nil {
				return err
			}
			defer func() { err = errors.Join(err, unix.Close(terminal)) }()
		}
		d.Terminal, err = pty.Describe(t.Sys, master, terminal, d.Pty)
		if errors.Is(err, pty.ErrBusy) {
			t.RefuseForNow(o, "%v", pty.ErrBusy)
			return nil
		}
		// Restoring opens and closes a session's terminal: that must be permitted and go unnoticed.
		if err == nil && terminal < 0 && p.session != 0 && (!d.Pty.Ended || d.Pty.Locked) {
			t.Refuse(o, "a session has its terminal, which is locked, was never opened, or is open outside only")
		}
		return err
	})
}

// samePty reports whether the live end o can be reset to the state want.
func samePty(_ *Inventory, want *image.Description, o *Descriptor) bool {
	return want.Pty.Master == o.master && want.Pty.HungUp == o.hungUp && want.Pty.Control == (o.Stat.Rdev == unix.Mkdev(5, 0))
}

// splitPtys marks for recreation the ends of pseudo-terminals whose master is not the epoch's. A
// surviving master can open new ends.
func splitPtys(pl *Plan) {
	masters := map[uint64]FileKey{}
	for i := range pl.Descs {
		if d := &pl.Descs[i]; d.Live != nil && d.Want.Pty != nil && d.Want.Pty.Master {
			masters[d.Want.Pty.ID] = d.Live.Holders[0].terminal
		}
	}
	for i := range pl.Descs {
		d := &pl.Descs[i]
		if d.Live != nil && d.Want.Pty != nil && !d.Want.Pty.HungUp && d.Live.Holders[0].terminal != masters[d.Want.Pty.ID] {
			d.Live = nil
		}
	}
}

// TerminalOf returns the live terminal that an ID of the epoch stands for, and whether
// there is one.
func (pl *Plan) TerminalOf(id uint64) (FileKey, bool) {
	for i := range pl.Descs {
		if d := &pl.Descs[i]; d.Live != nil && d.Want.Pty != nil && d.Want.Pty.ID == id && d.Want.Pty.Master {
			return d.Live.Holders[0].terminal, true
		}
	}
	return FileKey{}, false
}

// makePty makes an end of a pseudo-terminal and all its other missing ends. If the master
// survives, the terminal is reopened through it.
func makePty(x *Restorer, id int) error {
	p := x.Want[id-1].Pty
	if p.HungUp {
		fd, err := makeHungUp(x, id)
		return x.keep(id, fd, err)
	}
	master := x.PtyEnd(p.ID, true)
	if master == 0 {
		return fmt.Errorf("%w: a pseudo-terminal without its master", image.ErrCorrupt)
	}
	m := &x.Want[master-1]
	if x.File(master) == nil {
		fd, err := pty.Make(m.Pty.Number, func() (int, error) { return x.open(m, m.OpenFlags()) })
		if err := x.keep(master, fd, err); err != nil {
			return err
		}
		if n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN); err == nil && n != m.Pty.Number && m.Pty.Mode != 0 {
			x.Note(job.Notef(job.NoteInfo, "pseudo-terminal /dev/pts/%d is /dev/pts/%d now", m.Pty.Number, n))
		}
	}
	if err := pty.Permit(x.FD(master), x.FD(x.PtyEnd(p.ID, false))); err != nil { // Reset forbids it again
		return err
	}
	for i := range x.Want {
		d := &x.Want[i]
		if d.Pty == nil || d.Pty.ID != p.ID || d.Pty.Master || d.Pty.HungUp || x.File(i+1) != nil {
			continue
		}
		end, err := x.Sys.Terminal(x.FD(master), d.OpenFlags())
		if err := x.keep(i+1, end, err); err != nil {
			return err
		}
		if d.Pty.Control {
			if x.StandIn == nil {
				x.StandIn = map[int]bool{}
			}
			x.StandIn[i+1] = true
		}
	}
	return nil
}

// makeHungUp opens a terminal whose master is then closed.
func makeHungUp(x *Restorer, id int) (fd int, err error) {
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, unix.Close(master)) }()
	if err := pty.Unlock(master); err != nil {
		return -1, err
	}
	return x.Sys.Terminal(master, x.Want[id-1].OpenFlags())
}

// PtyEnd returns the master of a pseudo-terminal, or an end that we have of the
// terminal itself; 0: there is none.
func (x *Restorer) PtyEnd(terminal uint64, master bool) int {
	for i := range x.Want {
		if p := x.Want[i].Pty; p != nil && p.ID == terminal && !p.HungUp && p.Master == master && (master || x.File(i+1) != nil) {
			return i + 1
		}
	}
	return 0
}

// resetPty puts a pseudo-terminal back. Its master does so for both ends.
func resetPty(x *Restorer, w *image.Description, fd int) error {
	if !w.Pty.Master {
		return nil
	}
	return pty.Restore(x.Sys, fd, x.FD(x.PtyEnd(w.Pty.ID, false)), w.Pty, w.Terminal)
}
