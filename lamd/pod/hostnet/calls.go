package hostnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/netcall"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/job"
)

// call is a socket call of a process.
type call struct {
	*Network
	netcall.Request
	line   netcall.Line
	socket int // our duplicate
	result int // a socket for the caller, or -1

	watching  *time.Timer // starts the goroutine of watch
	committed chan bool   // from that
}

// serveCalls answers pod-init until ctx ends.
func (n *Network) serveCalls(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = unix.Shutdown(int(n.calls), unix.SHUT_RDWR) })()
	for {
		c := &call{Network: n, result: -1}
		fds, err := n.calls.Receive(&c.Request)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("socket calls of the pod: %w", err)
		}
		c.line, c.socket = netcall.Line(fds[0]), fds[1]
		go c.serve(ctx) // ends with the line
	}
}

func (c *call) serve(ctx context.Context) {
	defer c.line.Close()
	reply, err := c.make(ctx)
	if errors.Is(err, context.Canceled) {
		reply.Errno = unix.ECANCELED
	} else if err != nil && !errors.As(err, &reply.Errno) {
		reply.Errno = unix.ECONNABORTED
	}
	_ = unix.Close(c.socket) // before the caller may close its own; there may be none
	if ctx.Err() == nil {    // else the pod ends, and no process is to notice
		_ = c.line.Send(reply, c.result) // else the call was cancelled
	}
	_ = unix.Close(c.result) // likewise
	if c.watching != nil && !c.watching.Stop() {
		_ = unix.Shutdown(int(c.line), unix.SHUT_RD) // ends the goroutine of watch
		for range c.committed {                      //nolint:revive // until it is closed
		}
	}
}

// watch returns a context that also ends when pod-init cancels the call.
func (c *call) watch(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	c.committed = make(chan bool, 1)
	delay := time.Duration(0)
	if c.Sure { // most calls are over by then
		delay = 5 * time.Millisecond
	}
	c.watching = time.AfterFunc(delay, func() {
		defer close(c.committed)
		defer cancel()
		_, err := c.line.Receive(new(any))
		c.committed <- err == nil
	})
	return ctx
}

// commit returns once the caller is sure to get the result. It follows watch.
//
// Expected errors: context.Canceled.
func (c *call) commit() error {
	if !c.Sure && (c.line.Send(netcall.Reply{Ready: true}) != nil || !<-c.committed) {
		return context.Canceled
	}
	return nil
}

func (c *call) make(ctx context.Context) (reply netcall.Reply, err error) {
	self, book := c.place()
	if c.Op == netcall.Interface {
		return netcall.Reply{Link: c.Interface(), Host: self.Host}, nil
	}
	kind, err := c.sys.SockInt(c.socket, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil {
		return reply, err
	}
	pod, primary := self, c.pod.PodOf(c.Addr.Addr())
	if i := slices.IndexFunc(book, func(a job.PodAddress) bool { return a.IP == primary }); i >= 0 {
		pod = book[i]
	}
	switch tcp := kind == unix.SOCK_STREAM; {
	case c.Op == netcall.Bind && pod.IP != self.IP:
		err = unix.EADDRNOTAVAIL
	case c.Op == netcall.Bind && tcp:
		err = c.bind(c.socket, c.Addr)
	case c.Op == netcall.Bind:
		err = c.withFamily(c.sys.Bind, netip.AddrPortFrom(self.Host, c.Addr.Port()))
	case c.Op == netcall.Listen:
		err = c.sockets.Listen(c.socket, c.Backlog)
	case c.Op == netcall.Accept:
		return c.accept(c.watch(ctx))
	case c.Op == netcall.Connect && tcp:
		return c.connect(c.watch(ctx), pod)
	case c.Op == netcall.Connect, c.Op == netcall.Datagram:
		return c.datagram(ctx, tcp, self, pod, book)
	case c.Op == netcall.SockName:
		reply.Addr, _, reply.Family, err = c.sockets.Names(c.socket)
	default:
		_, reply.Addr, reply.Family, err = c.sockets.Names(c.socket)
		reply.GoOn = !reply.Addr.IsValid()
	}
	return reply, err
}

func (c *call) withFamily(do func(int, unix.Sockaddr) error, at netip.AddrPort) error {
	family, err := c.sys.SockInt(c.socket, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return err
	}
	return do(c.socket, kernel.Sockaddr(family, at))
}

// connect begins a TCP connection to a pod. The caller of a socket that blocks then repeats the call, which ignores its
// address and waits for the result.
func (c *call) connect(ctx context.Context, pod job.PodAddress) (reply netcall.Reply, err error) {
	if info, err := c.sys.TCPInfo(c.socket); err != nil || info.State != unix.BPF_TCP_CLOSE {
		return netcall.Reply{GoOn: true}, err
	}
	to := c.Addr
	if to.Addr() == netip.IPv4Unspecified() {
		to = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), to.Port())
	} else if to.Addr().IsUnspecified() {
		to = netip.AddrPortFrom(netip.IPv6Loopback(), to.Port())
	}
	found, err := c.ask(ctx, pod, question{To: to})
	if err != nil { // a recovery is about to freeze the caller, or has
		<-ctx.Done()
		return reply, ctx.Err()
	}
	if !found.At.IsValid() {
		return reply, unix.ECONNREFUSED
	}
	if err := c.commit(); err != nil {
		return reply, err
	}
	if found.Outside {
		err = stream.BeginConnect(c.sys, c.socket, found.At)
	} else {
		err = c.sockets.Connect(c.socket, to, found.At, c.MPI)
	}
	reply.Plain = c.sockets.IsPlain(c.socket)
	if flags, _ := c.sys.FileFlags(c.socket); flags&unix.O_NONBLOCK == 0 && errors.Is(err, unix.EINPROGRESS) { // it is open
		reply.GoOn, err = true, nil
	}
	return reply, err
}

// datagram handles UDP to the address of a pod. Its ports and senders are not translated, so it works only between pods
// that are on their first hosts. A connect(2) also works later: programs use it to learn their own address.
func (c *call) datagram(ctx context.Context, tcp bool, self, pod job.PodAddress, book []job.PodAddress) (netcall.Reply, error) {
	goOn := netcall.Reply{GoOn: true}
	if tcp { // the address counts only with MSG_FASTOPEN
		if info, err := c.sys.TCPInfo(c.socket); err == nil && info.State == unix.BPF_TCP_CLOSE {
			return netcall.Reply{}, unix.EOPNOTSUPP
		}
		return goOn, nil
	}
	if c.Addr.Port() < firstUnprivileged {
		return goOn, nil
	}
	if pod.IP != self.IP {
		if err := c.sockets.NoteDatagrams(c.socket); err != nil {
			return netcall.Reply{}, err
		}
	}
	takenForAnother := slices.ContainsFunc(book, func(a job.PodAddress) bool { return a.IP == self.Host && a.IP != self.IP })
	switch {
	case pod.Host == pod.IP && !takenForAnother:
		return goOn, nil
	case c.Op == netcall.Connect:
		c.watch(ctx)
		if err := c.commit(); err != nil {
			return netcall.Reply{}, err
		}
		return netcall.Reply{}, c.withFamily(c.sys.Connect, netip.AddrPortFrom(pod.Host, c.Addr.Port()))
	}
	c.warnOnce.Do(func() {
		c.cfg.Warn("a datagram to " + pod.Hostname + " was refused: without network namespaces, UDP does not reach nodes that have moved")
	})
	return netcall.Reply{}, unix.ENETUNREACH
}
