package fdkind

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket/message"
)

var netlinkKind = Kind{
	Name: image.FDNetlink, Format: unix.S_IFSOCK,
	MatchSocket: func(t *Inventory, o *Descriptor, s Socket) (bool, error) {
		if s.Domain != unix.AF_NETLINK {
			return false, nil
		}
		end, why, err := message.DescribeNetlink(t.Sys, s.FD)
		if o.netlink = end; why != "" && end != nil {
			t.netlinks = append(t.netlinks, o.Stat.Ino)
			t.RefuseForNow(o, "%s", why)
		} else if why != "" {
			t.Refuse(o, "%s", why)
		}
		return true, err
	},
	Capture: func(_ *Inventory, d *Description, o *Descriptor) error {
		d.Netlink = o.netlink
		return nil
	},
	Create:   func(x *Restorer, d *image.Description) (int, error) { return message.MakeNetlink(x.Sys, d.Netlink) },
	Reusable: sameNetlink, Regroup: matchNetlinks, Reset: resetNetlink, Verify: verifySocket,
}

// NetlinkStuck reports whether a netlink socket has been an obstacle for so long that a retry is pointless.
func (t *Inventory) NetlinkStuck(now time.Time) bool { return t.History.Netlinks.meet(t.netlinks, now) }

// NetlinkMoment is how long a netlink socket counts as a transient obstacle, allowing for a machine whose
// processors are all busy. getaddrinfo(3) and getifaddrs(3) briefly have unread answers, and so does MPI_Init.
const NetlinkMoment = time.Second

// netlinks maps the inode of each netlink socket to the time when a checkpoint first found it to be an obstacle.
type netlinks map[uint64]time.Time

// meet notes the sockets that are obstacles now, and forgets all others. It reports whether one has
// been an obstacle for so long that waiting is pointless.
func (n *netlinks) meet(open []uint64, now time.Time) (kept bool) {
	met := netlinks{}
	for _, ino := range open {
		since, known := (*n)[ino]
		if !known {
			since = now
		}
		met[ino] = since
		kept = kept || now.Sub(since) >= NetlinkMoment
	}
	*n = met
	return kept
}

// matchNetlinks finds the live netlink sockets that have the ports of the epoch, under any descriptor. A second
// socket cannot bind such a port, and the kernel always gives the same port to the first socket of a process.
func matchNetlinks(pl *Plan) {
	for i := range pl.Descs {
		d := &pl.Descs[i]
		if d.Want.Kind != image.FDNetlink || d.Want.Netlink.Port == 0 {
			continue
		}
		for _, l := range pl.Live.Descs {
			if sameNetlink(pl.Live, d.Want, l.Holders[0]) {
				d.Live = l
			}
		}
	}
}

// sameNetlink reports whether a live socket can be reset to the state want. The type is not compared:
// netlink does not distinguish between SOCK_RAW and SOCK_DGRAM.
func sameNetlink(_ *Inventory, want *image.Description, o *Descriptor) bool {
	return o.netlink != nil && want.Netlink.Protocol == o.netlink.Protocol && want.Netlink.Port == o.netlink.Port
}

// resetNetlink puts a netlink socket back, and says so if it has missed announcements.
func resetNetlink(x *Restorer, d *image.Description, fd int) error {
	n := d.Netlink
	if len(n.Groups) > 0 {
		x.Note(job.Notef(job.NoteInfo, "netlink socket of protocol %d: changes that were announced to its groups %v since the checkpoint are not told", n.Protocol, n.Groups))
	}
	return message.ResetNetlink(x.Sys, fd, n)
}
