package addresses

import (
	"bytes"
	"encoding/binary"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/process/ptrace"
)

// ownPrefix begins the names of lampause's abstract sockets, which are the same in every pod.
const ownPrefix = "\x00lampause"

// unixName is the name of a unix socket. See netnames.Abstract.
type unixName []byte

// decode is socketCall.decode for a call with this name.
func (name unixName) decode(c *socketCall) func() {
	switch {
	case len(name) == 0 || name[0] != 0 || c.NR != unix.SYS_BIND && c.NR != unix.SYS_CONNECT && c.NR != unix.SYS_SENDTO:
		return nil
	case bytes.HasPrefix(name, []byte(ownPrefix)):
		return func() { append(name, c.network.Suffix...).makeCall(c) }
	case c.NR == unix.SYS_BIND:
		return func() {
			if c.fetchSocket() != nil { // the call fails, or its own filter keeps the socket from us
				c.Continue()
			} else if c.commit() {
				c.forward(netcall.Request{Op: netcall.BindAbstract, Name: string(name)})
			}
		}
	}
	return func() {
		if actual := c.network.query(netcall.Request{Op: netcall.ActualName, Name: string(name)}).Name; bytes.Equal(actual, name) {
			c.Continue()
		} else {
			unixName(actual).makeCall(c)
		}
	}
}

// makeCall makes a call with this name in place of its own. It waits for a full queue as the caller would.
func (name unixName) makeCall(c *socketCall) {
	const longest, pause = 1 << 23, 2 * time.Millisecond // the kernel takes no datagram of as many bytes
	var data []byte
	if c.NR == unix.SYS_SENDTO {
		data = make([]byte, min(c.Args[2], longest))
	}
	err := c.fetchSocket()
	if err == nil && len(data) > 0 {
		err = c.Read(c.Args[1], data)
	}
	if err != nil {
		c.finish(0, err)
		return
	}
	flags, _ := c.sys.FileFlags(c.socket)                     // it is open
	limit, _ := c.sys.SockTimeout(c.socket, unix.SO_SNDTIMEO) // else the call fails, too
	waits := flags&unix.O_NONBLOCK == 0 && (c.NR != unix.SYS_SENDTO || c.Int(3)&unix.MSG_DONTWAIT == 0)
	for began := time.Now(); c.commit(); {
		err := name.tryCall(c, data, flags)
		if !waits || !errors.Is(err, unix.EAGAIN) || limit > 0 && time.Since(began).Microseconds() >= limit {
			c.finish(len(data), err)
			return
		}
		if !c.Uncommit() {
			return
		}
		if time.Sleep(pause); c.MustYield() {
			c.yield(ptrace.Interrupted)
			return
		}
	}
}

// tryCall never blocks. flags are those of the socket.
func (name unixName) tryCall(c *socketCall, data []byte, flags int) error {
	switch c.NR {
	case unix.SYS_SENDTO:
		return unix.Sendto(c.socket, data, c.Int(3)|unix.MSG_NOSIGNAL|unix.MSG_DONTWAIT, &unix.SockaddrUnix{Name: string(name)})
	case unix.SYS_BIND:
		return c.sys.UnixBind(c.socket, name)
	}
	return errors.Join(c.sys.SetFileFlags(c.socket, flags|unix.O_NONBLOCK), c.sys.UnixConnect(c.socket, name), c.sys.SetFileFlags(c.socket, flags))
}

// tellUnixName answers getsockname(2) and getpeername(2) for a unix socket.
func (c *socketCall) tellUnixName() {
	read := c.sys.UnixName
	if c.NR == unix.SYS_GETPEERNAME {
		read = c.sys.UnixPeerName
	}
	var actual, virtual []byte
	if c.fetchSocket() == nil {
		actual, _ = read(c.socket) // the caller gets the error
	}
	if len(actual) > 0 && actual[0] == 0 {
		virtual = c.network.query(netcall.Request{Op: netcall.VirtualName, Name: string(actual)}).Name
	}
	if virtual == nil || bytes.Equal(virtual, actual) {
		c.conclude(netcall.Reply{GoOn: true})
	} else if c.commit() {
		c.finish(0, c.writeAddress(c.Args[1], c.Args[2], append(binary.NativeEndian.AppendUint16(nil, unix.AF_UNIX), virtual...)))
	}
}
