package fdkind

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket/message"
)

var rawKind = Kind{
	Name: image.FDRaw, Format: unix.S_IFSOCK,
	MatchSocket: func(_ *Inventory, _ *Descriptor, s Socket) (bool, error) { return message.IsRaw(s.Domain, s.Type), nil },
	Capture:     captureRaw,
	Create:      func(x *Restorer, d *image.Description) (int, error) { return message.MakeRaw(x.Sys, d.Raw) },
	Reset: func(x *Restorer, d *image.Description, _ int) error {
		if d.Raw.Family == unix.AF_INET6 { // no call shows that option, and only connect(2) heeds it
			x.Note(job.Notef(job.NoteState, "IPv6 raw socket of protocol %d: IPV6_PKTINFO is not kept, if the program has set it", d.Raw.Protocol))
		}
		return nil
	},
}

// captureRaw describes a raw or packet socket. Its packets could only be put back by sending them, and
// other sockets would receive them too.
func captureRaw(t *Inventory, d *Description, o *Descriptor) error {
	return d.WithDup(func(fd int) error {
		if ready, err := t.Sys.Poll(fd, unix.POLLIN, 0); err != nil || ready&(unix.POLLIN|unix.POLLERR) != 0 {
			t.RefuseForNow(o, "a raw or packet socket has packets or errors that were not read")
			return err
		}
		r, why, err := message.DescribeRaw(t.Sys, fd, o.Stat.Ino)
		if why != "" {
			t.Refuse(o, "%s", why)
		}
		d.Raw = r
		return err
	})
}
