package process

import (
	"errors"
	"fmt"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/stream/message"
)

// sockets holds the builders of the unix and UDP sockets, which depend on each other.
type sockets struct {
	unix *message.Unix
	udp  *message.UDP
}

// makeSockets recreates the unix and UDP sockets that are gone, and empties the surviving ones.
func (x *Descriptions) makeSockets() error {
	udp, err := message.NewUDP(x.Sys, x.Want)
	if err != nil {
		return err
	}
	s := &sockets{message.NewUnix(x.Sys, x.Root, x.Want, x.Bound), udp}
	x.sockets, s.unix.BindInside = s, x.BindInside
	for i := range x.Want {
		switch d, fd := &x.Want[i], x.FD(i+1); {
		case fd >= 0 && d.Unix != nil:
			s.unix.Keep(i+1, fd)
		case fd >= 0 && d.UDP != nil:
			s.udp.Keep(i+1, fd)
		}
	}
	if x.MakeWay != nil {
		if err := x.MakeWay(udp); err != nil {
			return err
		}
	}
	err = errors.Join(s.unix.Make(), s.udp.Make())
	for id := 1; id <= len(x.Want); id++ {
		fd := s.udp.FD(id)
		if k := s.unix.Socket(id); k != nil {
			fd = k.FD
		}
		if fd >= 0 {
			x.Keep(id, fd) // also after a failure, to be closed
		}
	}
	return err
}

// fillSockets resends the unread messages.
func (x *Descriptions) fillSockets() error {
	err := x.sockets.unix.Fill(func(id int) (int, error) {
		if x.FD(id) < 0 {
			return -1, fmt.Errorf("%w: no description %d", image.ErrCorrupt, id)
		}
		return x.FD(id), nil
	})
	return errors.Join(err, x.sockets.udp.Fill(), x.closeSockets())
}

// closeSockets closes the sockets that only served to make others.
func (x *Descriptions) closeSockets() error {
	s := x.sockets
	if x.sockets = nil; s == nil {
		return nil
	}
	return s.unix.Close()
}
