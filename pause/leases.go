package pause

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// lease returns state and kind of the lease of a descriptor, as "ACTIVE READ"; "" for none.
func (o *openFile) lease() string {
	for _, line := range o.info.Locks {
		if f := strings.Fields(line); len(f) > 3 && f[1] == "LEASE" {
			return f[2] + " " + f[3]
		}
	}
	return ""
}

const leaseForReading = "ACTIVE READ"

// checkLease finds file leases that cannot be kept. A write lease is broken by any open of the file, and a
// checkpoint opens it. For a lease that is being broken, the kernel does not report the time left.
func checkLease(d *description, obs *obstacles) {
	o, why := d.holders[0], ""
	switch lease := o.lease(); {
	case lease == "":
		return
	case lease != leaseForReading:
		why = "that is for writing, or being broken,"
	case d.Kind != image.FDFile || o.stat.Nlink == 0 || shmPath(o.link):
		why = "on a file that is deleted or in memory" // we open those for writing
	case slices.ContainsFunc(d.holders, func(h *openFile) bool { return h.num != o.num || h.p.pid == os.Getpid() }):
		why = "of several descriptors" // its signal names one of them
	default:
		return
	}
	obs.add(o.p, "descriptor %d (%s): a lease (F_SETLEASE) %s is not supported", o.num, o.link, why)
}

// leases returns the file leases of process pid. A lease that processes share is assigned to the first of them.
func (t *fileTable) leases(pid int) (list []image.Lease) {
	for _, d := range t.descs {
		if o := d.holders[0]; o.p.pid == pid && o.lease() != "" {
			list = append(list, image.Lease{FD: o.num, Path: o.link, Size: o.stat.Size, MtimeNS: o.stat.Mtim.Nano()})
		}
	}
	return list
}

// endLeases releases the file leases that the epoch does not have; they would also block us when we
// open their files.
func (t *fileTable) endLeases(snap *snapshot) error {
	for _, d := range t.descs {
		o := d.holders[0]
		had := func(c *captured) bool {
			return c.pid == o.p.pid && slices.ContainsFunc(c.image.Leases, func(l image.Lease) bool { return l.FD == o.num && l.Path == o.link })
		}
		if lease := o.lease(); lease == "" || lease == leaseForReading && slices.ContainsFunc(snap.procs, had) {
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
