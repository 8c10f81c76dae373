package socket

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// options returns the handle through which the options of a socket in a TCP state are read and set.
func options(sys *kernel.Sys, fd, family int, state uint8) sockopt.Socket {
	kind := sockopt.Conn
	switch state {
	case stateListen:
		kind = sockopt.Listen
	case stateClose:
		kind = sockopt.Unconnected
	}
	return sockopt.Socket{Sys: sys, FD: fd, Kind: kind, Family: family}
}

func (k *socket) options() sockopt.Socket {
	state := k.want.State
	if k.connected() { // also a connection that has ended
		state = stateEstablished
	}
	return options(k.sys, k.fd(), k.want.Family, state)
}

// permitted returns the buffer size that a socket gets when it asks for size.
func permitted(sys *kernel.Sys, opt, size int) (got int, err error) {
	fd, err := sys.Socket(-1, unix.AF_INET)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, sys.Close(fd)) }()
	if err := sys.SetSockInt(fd, unix.SOL_SOCKET, opt, size/2); err != nil {
		return 0, err
	}
	return sys.SockInt(fd, unix.SOL_SOCKET, opt)
}

// setBuffer sets a buffer to size, as getsockopt reports it, as far as permitted.
func setBuffer(sys *kernel.Sys, fd, opt, force, size int) error {
	err := sys.SetSockInt(fd, unix.SOL_SOCKET, force, size/2)
	if errors.Is(err, unix.EPERM) {
		err = sys.SetSockInt(fd, unix.SOL_SOCKET, opt, size/2)
	}
	return err
}
