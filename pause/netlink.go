package pause

import (
	"time"

	"github.com/lampause/lampause/image"
)

// netlinkMoment is how long a netlink socket counts as a transient obstacle, allowing for a machine whose
// processors are all busy. getaddrinfo(3) and getifaddrs(3) briefly have unread answers, and so does MPI_Init.
const netlinkMoment = time.Second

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
		kept = kept || now.Sub(since) >= netlinkMoment
	}
	*n = met
	return kept
}

// matchNetlinks finds the live netlink sockets that have the ports of the epoch, under any descriptor. A second
// socket cannot bind such a port, and the kernel always gives the same port to the first socket of a process.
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

// sameNetlink reports whether a live socket can be reset to the state want. The type is not compared:
// netlink does not distinguish between SOCK_RAW and SOCK_DGRAM.
func sameNetlink(want, live *image.NetlinkEnd) bool {
	return live != nil && want.Protocol == live.Protocol && want.Port == live.Port
}
