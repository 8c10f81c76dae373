package socket

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// common sets flags and options that all kinds of sockets have.
func (k *socket) common() error {
	if err := k.sys.SetFileFlags(k.fd(), k.flags); err != nil {
		return err
	}
	if err := k.options().Write(k.want.SocketOptions); err != nil {
		return err
	}
	if k.want.Congestion == "" {
		return nil
	}
	if have, err := k.sys.SockString(k.fd(), unix.IPPROTO_TCP, unix.TCP_CONGESTION); err == nil && have == k.want.Congestion {
		return nil
	}
	return k.sys.SetSockString(k.fd(), unix.IPPROTO_TCP, unix.TCP_CONGESTION, k.want.Congestion)
}

// verifyLocal compares the address of the socket with the one it should have.
func (k *socket) verifyLocal() error {
	have, err := kernel.AddrOf(k.sys.SockName(k.fd()))
	if err != nil {
		return err
	}
	if have != k.local {
		return fmt.Errorf("socket has address %v: %w", have, unix.EADDRNOTAVAIL)
	}
	return nil
}

// lockBuffers restores the buffer sizes that the program had set, and leaves the other buffers to
// the kernel's tuning.
func (k *socket) lockBuffers() error {
	lock, ok := k.want.Options[sockopt.BufLock]
	if !ok {
		return nil
	}
	if lock&unix.SOCK_SNDBUF_LOCK != 0 {
		if err := setBuffer(k.sys, k.fd(), unix.SO_SNDBUF, unix.SO_SNDBUFFORCE, k.want.Options[sockopt.SndBuf]); err != nil {
			return err
		}
	}
	if lock&unix.SOCK_RCVBUF_LOCK != 0 {
		if err := setBuffer(k.sys, k.fd(), unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, k.want.Options[sockopt.RcvBuf]); err != nil {
			return err
		}
	}
	return k.options().Number(sockopt.BufLock, lock) // not known to multipath TCP
}
