package pause

import (
	"time"

	"github.com/lampause/lampause/image"
)

// netlinkMoment is how long a netlink socket may be an obstacle that passes, on a machine whose
// processors are all busy. The C library has unread answers for a moment in getaddrinfo(3) and
// getifaddrs(3), and so has MPI_Init.
const netlinkMoment = time.Second

// netlinks says since when checkpoints have met each netlink socket as an obstacle, by its inode.
type netlinks map[uint64]time.Time

// meet notes the sockets that are obstacles now, and forgets all others. It reports whether the
// program keeps one of them, so that waiting is of no use.
func (n *netlinks) meet(open []uint64, now time.Time) (kept bool) {
	met := netlinks{}
	for _, ino := range open {
		since, known := (*n)[ino]
		if !known {
			since = now
		}
		met[ino] = since
		kept = kept || now.Sub(since) >= netlinkMoment
	}
	*n = met
	return kept
}

// matchNetlinks finds the live netlink sockets that have the ports of the epoch, under
// whichever descriptor: no second socket can get such a port, and the kernel gives the
// same one to each first socket of a process.
func (pl *filePlan) matchNetlinks() {
	for i := range pl.descs {
		d := &pl.descs[i]
		if d.want.Kind != image.FDNetlink || d.want.Netlink.Port == 0 {
			continue
		}
		for _, l := range pl.live.descs {
			if sameNetlink(d.want.Netlink, l.Netlink) {
				d.live = l
			}
		}
	}
}

// sameNetlink reports whether a live socket can become what want was. The type is not
// compared: netlink makes no difference between SOCK_RAW and SOCK_DGRAM.
func sameNetlink(want, live *image.NetlinkEnd) bool {
	return live != nil && want.Protocol == live.Protocol && want.Port == live.Port
}
