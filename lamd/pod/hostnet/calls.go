package hostnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/netcall"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/socket"
)

// call is a socket call of a process.
type call struct {
	*Network
	*netcall.Call
}

// serveCall begins a call.
func (n *Network) serveCall(q *netcall.Call) {
	if q.Op == netcall.Accept {
		n.accept(q)
		return
	}
	c := &call{n, q}
	if kind, _ := c.sys.SockInt(c.Socket, unix.SOL_SOCKET, unix.SO_TYPE); c.Op == netcall.Connect && kind == unix.SOCK_STREAM { // else make fails
		c.connect()
		return
	}
	go func() { // ends with the call
		reply, err := c.make()
		c.Finish(reply, -1, err)
	}()
}

// findPod returns the pod that the call names, or else this one.
func (c *call) findPod() job.PodAddress {
	self, book := c.place()
	primary := c.pod.PodOf(c.Addr.Addr())
	if i := slices.IndexFunc(book, func(a job.PodAddress) bool { return a.IP == primary }); i >= 0 {
		return book[i]
	}
	return self
}

func (c *call) make() (reply netcall.Reply, err error) {
	self, _ := c.place()
	switch c.Op {
	case netcall.Interface:
		return netcall.Reply{Link: c.Interface(), Host: self.Host}, nil
	case netcall.BindAbstract:
		return reply, c.sockets.AbstractNames().Bind(c.sys, c.Socket, []byte(c.Name))
	case netcall.ActualName:
		return netcall.Reply{Name: c.sockets.AbstractNames().Actual([]byte(c.Name))}, nil
	case netcall.VirtualName:
		return netcall.Reply{Name: c.sockets.AbstractNames().Virtual([]byte(c.Name))}, nil
	default:
	}
	kind, err := c.sys.SockInt(c.Socket, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil {
		return reply, err
	}
	pod := c.findPod()
	switch {
	case kind == unix.SOCK_DGRAM:
		return c.makeUDP()
	case c.Op == netcall.Bind && pod.IP != self.IP:
		err = unix.EADDRNOTAVAIL
	case c.Op == netcall.Bind:
		err = c.bind(c.Socket, c.Addr)
	case c.Op == netcall.Listen:
		_ = c.checkDevice() // a server may listen on every interface; only clients of this one fail
		err = c.sockets.Listen(c.Socket, c.Backlog)
	case c.Op == netcall.Datagram:
		return c.refuseFastOpen()
	case c.Op == netcall.SockName:
		reply.Addr, _, reply.Family, err = c.sockets.Names(c.Socket)
	default:
		_, reply.Addr, reply.Family, err = c.sockets.Names(c.Socket)
		reply.GoOn = !reply.Addr.IsValid()
	}
	return reply, err
}

// checkDevice refuses a TCP socket that is bound to an interface over which the job's connections do not go. Only root could
// unbind the socket.
func (c *call) checkDevice() error {
	device, err := c.sys.SockString(c.Socket, unix.SOL_SOCKET, unix.SO_BINDTODEVICE)
	if err != nil || device == "" || device == "lo" || device == c.Interface() {
		return err
	}
	c.warnOnce(fmt.Sprintf("a TCP socket cannot connect within the job: it is bound to the interface %s (SO_BINDTODEVICE), but %s carries the job's traffic; "+
		"give the program the interface's address instead of its name", device, c.Interface()))
	return unix.EOPNOTSUPP
}

// connect begins a TCP connection to a pod. The caller of a socket that blocks then repeats the call, which ignores its
// address and waits for the result.
func (c *call) connect() {
	if info, err := c.sys.TCPInfo(c.Socket); err != nil || info.State != unix.BPF_TCP_CLOSE {
		c.Finish(netcall.Reply{GoOn: true}, -1, err)
		return
	}
	to := c.Addr
	if to.Addr() == netip.IPv4Unspecified() {
		to = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), to.Port())
	} else if to.Addr().IsUnspecified() {
		to = netip.AddrPortFrom(netip.IPv6Loopback(), to.Port())
	}
	resume := c.Suspend(func() { c.Fail(context.Canceled) })
	c.findListener(to, func(found answer) {
		unknown := found.Secret != "" && !c.firewall.isOpen(found.At)
		dial := func() {
			reply, err := c.dial(to, found, unknown)
			c.Finish(reply, -1, err)
		}
		if unknown {
			go resume(dial) // ends with the call
		} else {
			resume(dial)
		}
	})
}

// findListener calls answered, now or later, with what the pod that the call names has at its virtual address to.
func (c *call) findListener(to netip.AddrPort, answered func(answer)) {
	self, _ := c.place()
	pod := c.findPod()
	key := listenerKey{pod.MAC, to}
	if found, ok := c.listeners.find(key, time.Now()); ok && pod.IP != self.IP {
		answered(found)
		return
	}
	c.post(pod, question{To: to, Route: c.sources.findRoute(self.Host, pod.Host)}, func(found answer) {
		if pod.Host == self.Host {
			found.Secret = "" // no firewall is between the two
		}
		c.listeners.add(key, found, time.Now())
		answered(found)
	})
}

// dial connects to what a pod has found at its virtual address to. With unknown, a firewall may be in the way.
func (c *call) dial(to netip.AddrPort, found answer, unknown bool) (reply netcall.Reply, err error) {
	if !found.At.IsValid() {
		return reply, unix.ECONNREFUSED
	}
	if err := c.Commit(); err != nil {
		return reply, err
	}
	if found.Outside {
		err = socket.BeginConnect(c.sys, c.Socket, found.At)
	} else if err = c.checkDevice(); err == nil && unknown {
		err = c.dialUnknown(to, found)
	} else if err == nil {
		err = c.sockets.Dial(c.Socket, to, found.At, c.MPI)
	}
	reply.Plain = c.sockets.IsPlain(c.Socket)
	if flags, _ := c.sys.FileFlags(c.Socket); flags&unix.O_NONBLOCK == 0 && errors.Is(err, unix.EINPROGRESS) { // it is open
		reply.GoOn, err = true, nil
	}
	return reply, err
}
