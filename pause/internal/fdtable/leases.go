package fdtable

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// ExclusiveFiles returns the files that a lease forbids us to open.
func (t *Table) ExclusiveFiles() map[fdkind.FileKey]bool {
	files := map[fdkind.FileKey]bool{}
	for _, d := range t.Descs {
		if d.Exclusive() {
			files[d.Holders[0].Key()] = true
		}
	}
	return files
}

// checkLease finds file leases that cannot be kept.
func (t *Table) checkLease(d *fdkind.Description) error {
	var why string
	o := d.Holders[0]
	switch l := o.Lease; {
	case slices.ContainsFunc(o.Info.Locks, func(line string) bool { return strings.Contains(line, " DELEG ") }):
		why = "that is a delegation (F_SETDELEG)"
	case l == nil:
		return nil
	case d.Kind != image.FDFile || o.Stat.Nlink == 0 || fdkind.InShm(o.Link):
		why = "on a file that is deleted or in memory" // we open those for writing
	case slices.ContainsFunc(d.Holders, func(h *fdkind.Descriptor) bool { return h.P.PID == os.Getpid() }): // in a message
		why = "of a descriptor that is on its way"
	case l.Yields != image.ToWriter && slices.ContainsFunc(d.Holders, func(h *fdkind.Descriptor) bool { return h.Num != o.Num }):
		why = "of several descriptors" // its next signal names one of them
	case l.Plain():
		return nil
	case t.cfg.Own(o.Link), (t.cfg.Files == job.FilesSave || t.cfg.Files == job.FilesVerify) && d.Flags&unix.O_ACCMODE != unix.O_RDONLY:
		why = "that is for writing, or being broken, on a file that is to be saved or verified,"
	default:
		if opened, err := t.needsOpening(d); !opened {
			return err
		}
		why = "that is for writing, or being broken, on a file that is also mapped or locked,"
	}
	t.Refuse(o, "a lease (F_SETLEASE) %s is not supported", why)
	return nil
}

// needsOpening reports whether we would have to open the file of d for the sake of locks or mappings.
func (t *Table) needsOpening(d *fdkind.Description) (bool, error) {
	st := &d.Holders[0].Stat
	if slices.ContainsFunc(t.Files, func(o *fdkind.Descriptor) bool {
		return len(o.Locks) > 0 && o.Stat.Dev == st.Dev && o.Stat.Ino == st.Ino
	}) {
		return true, nil
	}
	for _, q := range t.Procs {
		maps, err := procfs.Maps(q.PID)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(maps, func(m procfs.Map) bool { return m.Ino == st.Ino && (m.Dev == st.Dev || m.Path == d.Holders[0].Link) }) {
			return true, nil
		}
	}
	return false, nil
}

// leases returns the file leases among the descriptors of a process. A shared lease is assigned to its first holder.
func (t *Table) leases(files []*fdkind.Descriptor) (list []image.Lease) {
	for _, o := range files {
		if l := o.Lease; l != nil && t.Descs[o.Desc-1].Holders[0] == o {
			list = append(list, *l)
		}
	}
	return list
}

// checkLeases refuses a rollback while somebody asks for a file on which the epoch has a lease. The
// kernel counts a waiting open as done, so the lease could not be taken again. A break that the epoch
// has too is no obstacle, unless somebody waits for it.
func checkLeases(e *fdkind.Epoch) error {
	obs := &tree.Obstacles{Retry: true}
	for _, q := range e.Procs {
		for _, then := range q.Image.Leases {
			wanted, err := leaseWanted(q, &then)
			if err != nil && !errors.Is(err, os.ErrNotExist) { // closed since
				return fmt.Errorf("lease of %s: %w", then.Path, err)
			}
			if wanted {
				obs.Add(&tree.Process{Rank: q.Rank, PID: q.PID}, "descriptor %d (%s): its lease (F_SETLEASE) is being broken", then.FD, then.Path)
			}
		}
	}
	return obs.Err()
}

// leaseWanted reports whether a lease of the epoch is being broken anew, or somebody waits for it.
func leaseWanted(q *fdkind.Process, then *image.Lease) (bool, error) {
	info, err := procfs.ReadFDInfo(q.PID, then.FD)
	if err != nil {
		return false, err
	}
	o := &fdkind.Descriptor{Info: info, Dup: func() (int, error) { return ptrace.Dup(kernel.New(nil), q.PID, q.Frozen, then.FD) }}
	if err := o.ReadLease(); err != nil {
		return false, err
	}
	now := o.Lease
	if now == nil || now.Yields == "" {
		return false, nil
	}
	if now.Yields != then.Yields {
		return true, nil
	}
	file, err := LeadsTo(q.PID, then.FD)
	if err != nil {
		return false, err
	}
	// Only /proc/locks shows who waits: in the line after the lease, behind an arrow.
	locks, err := os.ReadFile("/proc/locks")
	return regexp.MustCompile(fmt.Sprintf(`LEASE +BREAKING .*:%d .*\n\d+: +->`, file.Ino)).Match(locks), err
}

// EndLeases releases the leases that tree.Tree.FreeFiles cannot reach: those of descriptors in flight.
func (t *Table) EndLeases() error {
	for _, d := range t.Descs {
		o := d.Holders[0]
		if o.Lease == nil {
			continue
		}
		err := d.WithDup(func(fd int) error {
			_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
			return err
		})
		if err != nil {
			return fmt.Errorf("give up the lease of %s: %w", o.Link, err)
		}
	}
	return nil
}

// LeadsTo returns the file of a descriptor. It does not ask the file server, so it does not fail on a
// file that the server has lost.
func LeadsTo(pid, fd int) (fdkind.FileKey, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, procfs.FDPath(pid, fd), unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st); err != nil {
		return fdkind.FileKey{}, fmt.Errorf("descriptor %d: %w", fd, err)
	}
	return fdkind.FileKey{Dev: unix.Mkdev(st.Dev_major, st.Dev_minor), Ino: st.Ino}, nil
}
