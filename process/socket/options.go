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
	o := options(k.sys, k.fd(), k.want.Family, state)
	o.Known, o.New = k.known, k.known != nil && k.fresh && !k.tried
	return o
}

// bufferSlack is what a queue needs beside the bytes: the kernel's bookkeeping
// of every segment.
const bufferSlack = 128 << 10

// room returns the buffer size (as getsockopt reports it) that holds n bytes.
func room(n int) int { return n + n/4 + bufferSlack }

// growBuffer makes a buffer hold at least size, or as much as is permitted.
// Above net.core.[rw]mem_max this needs privilege in the initial user
// namespace; pods have large buffers from the start (net.ipv4.tcp_[rw]mem), so
// that it is not needed there.
func (k *socket) growBuffer(opt, force, size int) error {
	have, err := k.sys.SockInt(k.fd(), unix.SOL_SOCKET, opt)
	if err != nil || have >= size {
		return err
	}
	err = k.sys.SetSockInt(k.fd(), unix.SOL_SOCKET, force, size/2)
	if !errors.Is(err, unix.EPERM) {
		return err
	}
	// Without privilege, a size above the limit is cut down to it, which may be less than the socket
	// has and cannot be undone: try it on another socket first.
	limit, err := permitted(k.sys, k.netns, k.want.Family, opt, size)
	if err != nil || limit <= have {
		return err
	}
	return k.sys.SetSockInt(k.fd(), unix.SOL_SOCKET, opt, size/2)
}

// permitted returns the buffer size that a socket gets when it asks for size.
func permitted(sys *kernel.Sys, netns, family, opt, size int) (got int, err error) {
	fd, err := sys.Socket(netns, family)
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
