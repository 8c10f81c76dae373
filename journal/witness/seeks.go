package witness

import (
	"errors"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/journal"
)

// A large file that is open only for writing, at its end, is neither copied at an epoch nor are its writes announced.
// Its old bytes can be reached only by a call that names a position. Once a job has such a file, these calls are announced
// under any descriptor, and the first that reaches old bytes has the file copied. From the next epoch on, it counts as open
// for update.

// seeks is what the witness knows of such files.
type seeks struct {
	wanted      atomic.Bool
	overwritten sync.Map // inode -> true
}

// listRules returns the rules for calls that name a position.
func (s *seeks) listRules() []intercept.Rule {
	on, is, isNot := intercept.On, intercept.Is, intercept.IsNot
	always := []intercept.Rule{ // they get around O_APPEND
		on(unix.SYS_MMAP, intercept.Has(3, unix.MAP_SHARED), intercept.Lacks(3, unix.MAP_ANONYMOUS), intercept.Has(2, unix.PROT_WRITE)),
		on(unix.SYS_PWRITEV2, intercept.Has(5, unix.RWF_NOAPPEND)),
	}
	if !s.wanted.Load() {
		return always
	}
	return append(always,
		on(unix.SYS_LSEEK, isNot(1, 0)), on(unix.SYS_LSEEK, isNot(2, unix.SEEK_CUR), isNot(2, unix.SEEK_END)),
		on(unix.SYS_PWRITE64), on(unix.SYS_PWRITEV), on(unix.SYS_PWRITEV2),
		on(unix.SYS_SPLICE, isNot(3, 0)), on(unix.SYS_COPY_FILE_RANGE, isNot(3, 0)),
		on(unix.SYS_IOCTL, is(1, unix.FICLONE)), on(unix.SYS_IOCTL, is(1, unix.FICLONERANGE)),
	)
}

// isSequential reports whether a writer only adds to its file, as long as it names no position.
func isSequential(w journal.Writer) bool {
	return !w.Update && !w.Append && !w.Announced && !w.Leased
}

// plan has positions announced if the journal will not copy all sequential writers at the epoch.
func (s *seeks) plan(files *journal.Journal, list []journal.Writer) {
	var total int64
	for _, open := range list {
		if isSequential(open) && !s.wanted.Load() {
			_, size := identify(open.File)
			total += size
			s.wanted.Store((size > journal.LargestAtEpoch || total > journal.AllAtEpoch) && files.FindReliance(open.File).WantsWrites)
		}
	}
}

// markOverwritten marks a writer that has changed its file in place before.
func (s *seeks) markOverwritten(open journal.Writer) journal.Writer {
	if isSequential(open) && s.wanted.Load() {
		file, _ := identify(open.File)
		_, open.Update = s.overwritten.Load(file)
		open.Copy = open.Update
	}
	return open
}

// markUpdates is markOverwritten for an epoch. If the filters lack the rules, any writer may change its file unannounced.
func (s *seeks) markUpdates(list []journal.Writer, outdated bool) []journal.Writer {
	for i, open := range list {
		if list[i] = s.markOverwritten(open); outdated && s.wanted.Load() && isSequential(open) {
			list[i].Update, list[i].Copy = true, true
		}
	}
	return list
}

// seekCall is a call that may name a position in a file whose writes are not announced.
type seekCall struct{ call *request }

// note notes what the call may change. It returns false for other calls.
func (s seekCall) note() bool {
	r, number := s.call, s.call.Int(0)
	switch r.NR {
	case unix.SYS_MMAP:
		return s.noteAppender(r.Int(4))
	case unix.SYS_PWRITEV2:
		if r.Int(5)&unix.RWF_NOAPPEND != 0 && s.noteAppender(number) {
			return true
		}
	case unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE:
		number = r.Int(2)
	case unix.SYS_IOCTL:
		if r.Int(1) != unix.FICLONE && r.Int(1) != unix.FICLONERANGE {
			return false
		}
	case unix.SYS_LSEEK, unix.SYS_PWRITE64, unix.SYS_PWRITEV:
	default:
		return false
	}
	if !r.Watches(number) {
		s.noteOverwrite(number, s.findPosition)
	}
	return true
}

// noteAppender saves the file of a descriptor with O_APPEND, and reports whether it is one.
func (s seekCall) noteAppender(number int) bool {
	info, err := s.call.Thread.FDInfo(s.call.Thread.ID, number)
	if err != nil || info.Flags&unix.O_APPEND == 0 {
		return false
	}
	s.call.noteAll(s.call.Thread.ID, number)
	return true
}

// findPosition returns the lowest offset that the call may write or seek to.
func (s seekCall) findPosition(now, size int64) int64 {
	switch r := s.call; r.NR {
	case unix.SYS_LSEEK:
		return r.long(1) + map[int]int64{unix.SEEK_CUR: now, unix.SEEK_END: size}[r.Int(2)]
	case unix.SYS_PWRITE64, unix.SYS_PWRITEV, unix.SYS_PWRITEV2:
		if r.long(3) == -1 {
			return now
		}
		return r.long(3)
	case unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE:
		var at [1]uint64
		if r.ReadWords(3, at[:]) == nil {
			return int64(at[0]) //nolint:gosec // as the kernel takes it
		}
	}
	return 0
}

// noteOverwrite saves the file of a descriptor that is only for writing, if a position lies before its end.
func (s seekCall) noteOverwrite(number int, position func(now, size int64) int64) {
	r := s.call
	if !r.w.seeks.wanted.Load() {
		return
	}
	info, err := r.Thread.FDInfo(r.Thread.ID, number)
	if errors.Is(err, unix.ENOENT) || err == nil && info.Flags&(unix.O_ACCMODE|unix.O_APPEND) != unix.O_WRONLY {
		return
	}
	if err == nil {
		var file inode
		var size int64
		_ = r.Thread.InTable(func(dir int) error { file, size = identifyAt(dir, strconv.Itoa(number)); return nil })
		if file != (inode{}) && position(info.Pos, size) >= size {
			return
		}
		if size > journal.LargestAtEpoch {
			r.w.seeks.overwritten.Store(file, true)
		}
	}
	if !r.isNoted(number, func() (int64, int64, error) { return 0, 0, errAll }) {
		r.onOpen(r.Thread.ID, number, r.w.files.NoteUnannounced)
	}
}
