package pause

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
)

// lease returns the lease of a descriptor, nil for none. Of one that yields to a writer the kernel
// does not tell the kind; only a description that cannot write can have had one for reading.
func (o *openFile) lease() *image.Lease {
	for _, line := range o.info.Locks {
		f := strings.Fields(line)
		if len(f) < 4 || f[1] != "LEASE" {
			continue
		}
		l := &image.Lease{FD: o.num, Path: o.link, Size: o.stat.Size, MtimeNS: o.stat.Mtim.Nano(), Write: f[3] == "WRITE"}
		switch {
		case f[2] == "ACTIVE":
		case f[3] == "READ":
			l.Write, l.Yields = true, image.ToReader
		default:
			l.Write, l.Yields = o.info.Flags&unix.O_ACCMODE != unix.O_RDONLY, image.ToWriter
		}
		return l
	}
	return nil
}

// exclusive reports whether the description has a lease that forbids us to open its file: we would
// break it, or wait for its holder.
func (d *description) exclusive() bool {
	l := d.holders[0].lease()
	return l != nil && !l.Plain()
}

// exclusiveFiles returns the files of such descriptions.
func (t *fileTable) exclusiveFiles() map[fileKey]bool {
	files := map[fileKey]bool{}
	for _, d := range t.descs {
		if st := &d.holders[0].stat; d.exclusive() {
			files[fileKey{st.Dev, st.Ino}] = true
		}
	}
	return files
}

// checkLease finds file leases that cannot be kept.
func (t *fileTable) checkLease(d *description, obs *tree.Obstacles) error {
	o, why := d.holders[0], ""
	switch l := o.lease(); {
	case slices.ContainsFunc(o.info.Locks, func(line string) bool { return strings.Contains(line, " DELEG ") }):
		why = "that is a delegation (F_SETDELEG)"
	case l == nil:
		return nil
	case d.Kind != image.FDFile || o.stat.Nlink == 0 || shmPath(o.link):
		why = "on a file that is deleted or in memory" // we open those for writing
	case slices.ContainsFunc(d.holders, func(h *openFile) bool { return h.p.PID == os.Getpid() }): // in a message
		why = "of a descriptor that is on its way"
	case l.Yields != image.ToWriter && slices.ContainsFunc(d.holders, func(h *openFile) bool { return h.num != o.num }):
		why = "of several descriptors" // its next signal names one of them
	case l.Plain():
		return nil
	case isBelow(o.link, t.cfg.Own), (t.cfg.Files == job.FilesSave || t.cfg.Files == job.FilesVerify) && d.id.mode != unix.O_RDONLY:
		why = "that is for writing, or being broken, on a file that is to be saved or verified,"
	default:
		if opened, err := t.needsOpening(d); !opened {
			return err
		}
		why = "that is for writing, or being broken, on a file that is also mapped or locked,"
	}
	obs.Add(o.p, "descriptor %d (%s): a lease (F_SETLEASE) %s is not supported", o.num, o.link, why)
	return nil
}

// needsOpening reports whether we would have to open the file of d for the sake of locks or mappings.
func (t *fileTable) needsOpening(d *description) (bool, error) {
	st := &d.holders[0].stat
	if slices.ContainsFunc(t.files, func(o *openFile) bool { return len(o.locks) > 0 && o.stat.Dev == st.Dev && o.stat.Ino == st.Ino }) {
		return true, nil
	}
	for _, q := range t.procs {
		maps, err := proc.Maps(q.PID)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(maps, func(m proc.Map) bool { return m.Ino == st.Ino && (m.Dev == st.Dev || m.Path == d.holders[0].link) }) {
			return true, nil
		}
	}
	return false, nil
}

// leases returns the file leases of process pid. A lease that processes share is assigned to the first of them.
func (t *fileTable) leases(pid int) (list []image.Lease) {
	for _, d := range t.descs {
		if l := d.holders[0].lease(); l != nil && d.holders[0].p.PID == pid {
			list = append(list, *l)
		}
	}
	return list
}

// checkLeases refuses a rollback while somebody asks for a file on which the epoch has a lease. The
// kernel counts a waiting open as done, so the lease could not be taken again. A break that the epoch
// has too is no obstacle, unless somebody waits for it.
func (rb *podRollback) checkLeases() error {
	obs := &tree.Obstacles{Retry: true}
	for _, c := range rb.snap.procs {
		q := rb.group.Known(c.pid)
		for i := 0; q != nil && i < len(c.image.Leases); i++ {
			then := &c.image.Leases[i]
			wanted, err := leaseWanted(q.PID, then)
			if err != nil && !errors.Is(err, os.ErrNotExist) { // closed since
				return fmt.Errorf("lease of %s: %w", then.Path, err)
			}
			if wanted {
				obs.Add(q, "descriptor %d (%s): its lease (F_SETLEASE) is being broken", then.FD, then.Path)
			}
		}
	}
	return obs.Err()
}

// leaseWanted reports whether a lease of the epoch is being broken anew, or somebody waits for it.
func leaseWanted(pid int, then *image.Lease) (bool, error) {
	info, err := proc.ReadFDInfo(pid, then.FD)
	if err != nil {
		return false, err
	}
	now := (&openFile{info: info}).lease()
	if now == nil || now.Yields == "" {
		return false, nil
	}
	if now.Yields != then.Yields {
		return true, nil
	}
	file, err := leadsTo(pid, then.FD)
	if err != nil {
		return false, err
	}
	// Only /proc/locks shows who waits: in the line after the lease, behind an arrow.
	locks, err := os.ReadFile("/proc/locks")
	return regexp.MustCompile(fmt.Sprintf(`LEASE +BREAKING .*:%d .*\n\d+: +->`, file.ino)).Match(locks), err
}

// undoesFirst reports whether the caller puts the files back itself, between Stop and Rollback.
func (c *Config) undoesFirst() bool { return c.Undone != nil && c.Undo == nil }

// endLeases releases the leases that freeFiles cannot reach: those of descriptors in flight.
func (t *fileTable) endLeases() error {
	for _, d := range t.descs {
		o := d.holders[0]
		if o.lease() == nil {
			continue
		}
		err := t.withDup(d, func(fd int) error {
			_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
			return err
		})
		if err != nil {
			return fmt.Errorf("give up the lease of %s: %w", o.link, err)
		}
	}
	return nil
}
