package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// Inherited are descriptors above 2, by number, as after 3<file or <(command). Like the standard streams, the
// script opens them in every run, and they are no part of an image.
type Inherited map[int]*os.File

// mostInherited keeps the descriptors within one message to an init.
const mostInherited = 56

// Inherit takes the descriptors that this process was started with. notes name those that no later run could
// continue, such as sockets: passing them on would prevent every checkpoint.
func Inherit() (files Inherited, notes []string) {
	files = Inherited{}
	for _, fd := range host.Numbered("/proc/self/fd") {
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); fd <= 2 || err != nil || flags&unix.FD_CLOEXEC != 0 {
			continue
		}
		own := -1 // a copy: the original stays open, with its locks, as long as this process
		if roleOf(fd) != "" && len(files) < mostInherited {
			own, _ = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3) //nolint:errcheck // -1 then
		}
		if own < 0 {
			notes = append(notes, fmt.Sprintf("descriptor %d (%s) is closed for the program: only files and one-way pipes are passed on, up to %d",
				fd, host.Target(os.Getpid(), fd), mostInherited))
			continue
		}
		files[fd] = os.NewFile(uintptr(own), host.Target(os.Getpid(), fd))
	}
	return files, notes
}

// Numbers returns the numbers in ascending order.
func (in Inherited) Numbers() []int { return slices.Sorted(maps.Keys(in)) }

func roleOf(fd int) ledger.Role {
	var st unix.Stat_t
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil || unix.Fstat(fd, &st) != nil {
		return ""
	}
	const memory, tty, pts = 1, 5, 136 // major numbers
	switch kind, access, major := st.Mode&unix.S_IFMT, flags&unix.O_ACCMODE, unix.Major(st.Rdev); {
	case kind == unix.S_IFCHR && major == memory:
		return ledger.RoleDevice
	case kind == unix.S_IFDIR, flags&unix.O_PATH != 0, kind == unix.S_IFCHR && (major == pts || st.Rdev == unix.Mkdev(tty, 0)):
		return ledger.RolePlain
	case kind == unix.S_IFREG:
		return map[int]ledger.Role{unix.O_RDONLY: ledger.RoleInput, unix.O_WRONLY: ledger.RoleOutput, unix.O_RDWR: ledger.RoleUpdate}[access]
	case kind == unix.S_IFIFO:
		return map[int]ledger.Role{unix.O_RDONLY: ledger.RolePipe, unix.O_WRONLY: ledger.RoleOutput}[access]
	}
	return ""
}

// IsExternal reports whether descriptor num has to be given to the program again at a restart.
func (in Inherited) IsExternal(num int) bool { return in.role(num) != ledger.RoleDevice }

func (in Inherited) role(num int) ledger.Role {
	if in[num] == nil {
		return ""
	}
	return roleOf(int(in[num].Fd()))
}

// inheritance is the part of streams for inherited descriptors. streams itself handles the outputs among them.
type inheritance struct {
	own, program Inherited
	keep         bool // as job.ConflictKeep
	feeds        map[int]*feed
	inputs       map[int]*ledger.InputFile // at the last checkpoint
	holds        atomic.Int32              // for the feeds
}

// InheritedConflicts lists the descriptors that are not what the program had at m.
func InheritedConflicts(ctx context.Context, m *ledger.Mark, now Inherited) (found []job.Conflict) {
	for _, num := range slices.Sorted(maps.Keys(m.Inherited)) {
		was := m.Inherited[num]
		input := ledger.Mark{At: was.At, InputFile: was.File}
		switch {
		case now.role(num) != was.Role:
			found = append(found, job.Conflict{Path: fmt.Sprintf("/dev/fd/%d", num), What: "is not open as it was for the program: repeat its redirection"})
		case !input.InputConsumed() && InputChanged(ctx, &input, now[num]):
			found = append(found, job.Conflict{Path: now[num].Name(), What: fmt.Sprintf("is not what the program was reading at descriptor %d", num)})
		}
	}
	return found
}

// openInherited puts the inputs back to where they were at from. It returns the outputs, and maps descriptors to
// earlier ones that have the same output or pipe, as after 3>&1.
func (t *Streams) openInherited(ctx context.Context, from *ledger.Mark) (outputs []int, same map[int]int, err error) {
	h := &t.inherited
	h.program, h.feeds, h.inputs, same = Inherited{}, map[int]*feed{}, map[int]*ledger.InputFile{}, map[int]int{}
	var marks map[int]ledger.InheritedMark
	if from != nil {
		marks = from.Inherited
	}
	for num := range marks { // the user has accepted that
		if h.own[num] == nil {
			if h.program[num], err = os.OpenFile(os.DevNull, os.O_RDWR, 0); err != nil {
				return nil, nil, err
			}
		}
	}
	earlier := []int{1, 2, 0}
	for _, num := range h.own.Numbers() {
		if _, had := marks[num]; from != nil && !had {
			continue
		}
		f, r := h.own[num], h.own.role(num)
		h.program[num] = f
		first := slices.IndexFunc(earlier, func(i int) bool { return sameEnd(t.ownFile(i), f) })
		switch earlier = append(earlier, num); {
		case first >= 0 && r != ledger.RoleInput:
			same[num] = earlier[first]
		case r == ledger.RoleOutput:
			outputs = append(outputs, num)
		case r == ledger.RolePipe:
			err = t.openFeed(ctx, num, marks[num].Pipe)
		case r == ledger.RoleInput, r == ledger.RoleUpdate:
			err = t.openInheritedFile(ctx, num, from)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return outputs, same, nil
}

// sameEnd reports whether two descriptors use one file in the same way.
func sameEnd(a, b *os.File) bool {
	x, err1 := a.Stat()
	y, err2 := b.Stat()
	return err1 == nil && err2 == nil && os.SameFile(x, y) && roleOf(int(a.Fd())) == roleOf(int(b.Fd()))
}

func (t *Streams) openFeed(ctx context.Context, num int, from ledger.PipeMark) error {
	h := &t.inherited
	f := &feed{source: int(h.own[num].Fd()), holds: &h.holds}
	switch err := f.skip(ctx, from); {
	case err == nil, errors.Is(err, errOtherData) && t.step.Record.Status != nil: // an ended program reads no more
	case !errors.Is(err, errOtherData) && !errors.Is(err, errCutShort):
		return fmt.Errorf("descriptor %d: %w", num, err)
	case !h.keep:
		return ledger.Refusal{Err: fmt.Errorf("the pipe at descriptor %d %w\nNot restarted. Give it the same data, repeat the command with --keep-changed, or remove %s to start afresh",
			num, err, t.step.Dir)}
	}
	if err := f.start(ctx); err != nil {
		return fmt.Errorf("descriptor %d: %w", num, err)
	}
	h.feeds[num], h.program[num] = f, f.end
	return nil
}

func (t *Streams) openInheritedFile(ctx context.Context, num int, from *ledger.Mark) error {
	h, r := &t.inherited, &t.step.Record
	f := h.own[num]
	h.inputs[num] = nil
	if h.own.role(num) == ledger.RoleUpdate && r.Status == nil {
		was, now := r.Updated[num], identifyFile(ctx, f, nil)
		if updated(was, now) && !h.keep {
			t.step.Notes = append(t.step.Notes, job.Notef(job.NoteFile, "%s is not rolled back: the script has opened it for update, as descriptor %d", f.Name(), num))
		}
		if r.Updated == nil {
			r.Updated = map[int]*ledger.InputFile{}
		}
		r.Updated[num] = now
	}
	if from == nil {
		return nil
	}
	input := ledger.Mark{At: from.Inherited[num].At, InputFile: from.Inherited[num].File}
	return seekInput(ctx, &input, f)
}

// markInherited notes where the inputs are.
func (t *Streams) markInherited(m *ledger.Mark) (err error) {
	h := &t.inherited
	m.Inherited = map[int]ledger.InheritedMark{}
	for num := range h.program {
		at := ledger.InheritedMark{Role: h.own.role(num)}
		if _, input := h.inputs[num]; input {
			at.At, err = h.own[num].Seek(0, io.SeekCurrent)
		} else if f := h.feeds[num]; f != nil {
			at.Pipe, err = f.mark()
		}
		if err != nil {
			return fmt.Errorf("descriptor %d: %w", num, err)
		}
		if at.Role != ledger.RoleDevice {
			m.Inherited[num] = at
		}
	}
	return nil
}

func errInPlace(num int, path string) error {
	return fmt.Errorf("%s is written in place, and the script opens it as descriptor %d, so it cannot be rolled back (redirect below lam: sh -c '... %[2]d>FILE')", path, num)
}

// sampleOutputs prepares checkInherited, while the program is frozen.
func (t *Streams) sampleOutputs(m *ledger.Mark) error {
	for _, f := range t.files {
		if at, ok := m.Inherited[f.number]; ok && f.owner == ofCall {
			if st, err := f.Stat(); err != nil || st.Size() != at.At {
				return errors.Join(errInPlace(f.number, f.path), err)
			}
			at.Sample = sampleFile(f.path, at.At)
			m.Inherited[f.number] = at
		}
	}
	return nil
}

// sampleFile returns image.SumFile, or 0 for a file that cannot be read.
func sampleFile(path string, size int64) uint64 {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	sum, _ := image.SumFile(int(f.Fd()), size, false) //nolint:errcheck // the sum differs then
	return sum
}

// CheckInherited follows keep. It identifies the inputs, and refuses files that the next run could not restore.
func (t *Streams) CheckInherited(ctx context.Context, m *ledger.Mark) error {
	h := &t.inherited
	for num, last := range h.inputs {
		at := m.Inherited[num]
		at.File = identifyFile(ctx, h.own[num], last)
		m.Inherited[num], h.inputs[num] = at, at.File
		if updated(t.step.Record.Updated[num], at.File) {
			return errInPlace(num, h.own[num].Name())
		}
	}
	for _, f := range t.files {
		if at, ok := m.Inherited[f.number]; ok && f.owner == ofCall && sampleFile(f.copy, at.At) != at.Sample {
			return errInPlace(f.number, f.path)
		}
	}
	return nil
}

// HoldEnds keeps the program from seeing the end of a pipe until release is called.
func (t *Streams) HoldEnds() (release func()) {
	h := &t.inherited
	h.holds.Add(1)
	return func() { h.holds.Add(-1) }
}

// stopFeeds leaves in the script's pipes what the program has not read.
func (h *inheritance) stopFeeds() (err error) {
	for num, f := range h.feeds {
		f.stop()
		if _, failed := f.mark(); failed != nil {
			err = errors.Join(err, fmt.Errorf("descriptor %d: %w", num, failed))
		}
	}
	return err
}

// readerPrints reports whether the reader of inherited output num writes to the output of the script, as
// that of >(command) does. The pipe may also be one that an ancestor has left open.
func (t *Streams) readerPrints(num int) bool {
	self := os.Getpid()
	outputs := []string{host.Target(self, int(t.own[1].Fd())), host.Target(self, int(t.own[2].Fd()))}
	for _, o := range t.step.Ledger.Job.Outputs {
		if t.step.Ledger.Job.ID != "" { // else they are only those of some session
			outputs = append(outputs, o.Path)
		}
	}
	pipe := host.Target(self, int(t.ownFile(num).Fd()))
	return slices.ContainsFunc(host.Numbered("/proc"), func(pid int) bool {
		return (slices.Contains(outputs, host.Target(pid, 1)) || slices.Contains(outputs, host.Target(pid, 2))) &&
			slices.ContainsFunc(host.Numbered(fmt.Sprintf("/proc/%d/fd", pid)), func(fd int) bool {
				return host.Target(pid, fd) == pipe && host.OpenFlags(pid, fd)&unix.O_ACCMODE == unix.O_RDONLY
			})
	})
}

// keepWhole has keep copy the inherited output files of an ended program in full, however it wrote them.
func (t *Streams) keepWhole(m *ledger.Mark) error {
	for _, f := range t.files {
		if _, ok := m.Inherited[f.number]; !ok || f.owner != ofCall {
			continue
		}
		st, err := f.Stat()
		if err != nil {
			return err
		}
		m.SetWritten(f.number, st.Size())
		if kept, missing := os.Stat(f.copy); missing == nil && sampleFile(f.copy, kept.Size()) != sampleFile(f.path, kept.Size()) {
			if err := os.Remove(f.copy); err != nil {
				return err
			}
		}
	}
	return nil
}
