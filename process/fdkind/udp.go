package fdkind

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/socket/message"
)

var udpKind = Kind{
	Name: image.FDUDP, Format: unix.S_IFSOCK,
	MatchSocket: matchUDP, Capture: captureUDP, Reusable: sameUDP, CreateAll: makeUDP, Verify: verifySocket,
	ResetAll: func(x *Restorer) error { return x.udp.Fill() },
}

func matchUDP(t *Inventory, o *Descriptor, s Socket) (_ bool, err error) {
	if s.Protocol != unix.IPPROTO_UDP || s.Type != unix.SOCK_DGRAM || s.Domain != unix.AF_INET && s.Domain != unix.AF_INET6 {
		return false, nil
	}
	o.ID.family = s.Domain
	o.ID.name, o.ID.shutR, o.ID.shutW, err = message.UDPName(t.Sys, s.FD)
	return true, err
}

func captureUDP(t *Inventory, d *Description, o *Descriptor) error {
	return d.WithDup(func(fd int) error {
		u, why, err := message.DescribeUDP(t.Sys, fd, t.Streams.Outside)
		if why == "" && err == nil {
			t.Streams.Datagrams().Describe(fd, u)
		}
		if why != "" {
			t.RefuseForNow(o, "%s", why)
		}
		d.UDP = u
		return err
	})
}

func sameUDP(t *Inventory, want *image.Description, o *Descriptor) bool {
	if t.Streams.Datagrams() != nil && want.UDP.Local != "" { // that address is a virtual one
		return false
	}
	return want.UDP.Family == o.ID.family && want.UDP.Local == o.ID.name &&
		(want.UDP.ShutR || !o.ID.shutR) && (want.UDP.ShutW || !o.ID.shutW) && !holdsBack(t, o)
}

// holdsBack reports whether a UDP socket holds the first part of a datagram that would go out with the next one.
func holdsBack(t *Inventory, o *Descriptor) bool {
	held := true // on an error it is recreated, which reports the error
	_ = o.withDup(func(fd int) (err error) {
		held, err = message.HoldsBack(t.Sys, fd)
		return err
	})
	return held
}

// MakeWay lets sockets that are about to be closed share their addresses with
// those that take their place.
func (pl *Plan) MakeWay(udp *message.UDP) error {
	for _, l := range pl.Discarded() {
		if l.Kind != image.FDUDP {
			continue
		}
		err := l.WithDup(func(fd int) error {
			return udp.Yield(l.id.name, fd)
		})
		if err != nil {
			return fmt.Errorf("make way: %w", err)
		}
	}
	return nil
}

// makeUDP recreates the sockets that are gone, and empties the surviving ones.
func makeUDP(x *Restorer) (err error) {
	if x.udp, err = message.NewUDP(x.Sys, x.Store, x.Want); err != nil {
		return err
	}
	x.udp.Relay = x.Datagrams
	for i := range x.Want {
		if live := x.File(i + 1); live != nil && x.Want[i].UDP != nil {
			x.udp.KeepFile(i+1, live)
		}
	}
	if x.MakeWay != nil {
		if err := x.MakeWay(x.udp); err != nil {
			return err
		}
	}
	err = x.udp.Make()
	for id := 1; id <= len(x.Want); id++ {
		if made := x.udp.File(id); made != nil {
			x.Put(id, made)
		}
	}
	return err
}
