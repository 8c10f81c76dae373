package liveness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// target is the listener to which the probes of other pods connect. Like those of ranks, it has an arbitrary port.
type target struct {
	listener net.Listener
	port     uint16
}

func listenForProbes(host netip.Addr) (*target, error) {
	config := net.ListenConfig{KeepAlive: -1}
	config.SetMultipathTCP(false)
	l, err := config.Listen(context.Background(), "tcp4", netip.AddrPortFrom(host, 0).String())
	if err != nil {
		return nil, fmt.Errorf("listen for the probes of other pods: %w", err)
	}
	go func() { // ends with the listener
		for {
			switch conn, err := l.Accept(); {
			case errors.Is(err, net.ErrClosed):
				return
			case err != nil:
				time.Sleep(lastPause)
			default:
				_ = conn.Close() // it carries no bytes
			}
		}
	}()
	return &target{l, l.Addr().(*net.TCPAddr).AddrPort().Port()}, nil //nolint:forcetypeassert // by its network
}

// close may be repeated. t may be nil.
func (t *target) close() {
	if t != nil {
		_ = t.listener.Close()
	}
}

// Prober tests the paths to the neighbours of a pod with TCP handshakes, as a user may not be allowed to ping. The
// kernels complete them, however busy the supervisors are. One goroutine uses it.
type Prober struct {
	set  *Set
	sys  *kernel.Sys
	open map[int]netip.Addr // the pods, by the sockets of their probes
}

// NewProber returns a prober for the neighbours of a set.
func NewProber(s *Set) *Prober {
	return &Prober{set: s, sys: kernel.New(nil), open: map[int]netip.Addr{}}
}

// Ping asks a neighbour for an answer. After an error, its silence means nothing.
func (p *Prober) Ping(pod netip.Addr) error {
	at, err := p.set.findTarget(pod)
	if !at.IsValid() {
		return err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	p.open[fd] = pod
	_ = unix.Connect(fd, kernel.Sockaddr(unix.AF_INET, at)) // Heard looks at the result
	return p.sys.SetSockLinger(fd, true, 0)                 // it leaves no port in TIME_WAIT
}

// Heard returns the pods that have answered since the last call, and ends all probes. It does not wait.
func (p *Prober) Heard() map[netip.Addr]bool {
	heard := map[netip.Addr]bool{}
	for fd, pod := range p.open {
		if _, err := unix.Getpeername(fd); err == nil {
			heard[pod] = true
		}
		_ = unix.Close(fd) // it carries no bytes
	}
	clear(p.open)
	return heard
}

// Close ends all probes.
func (p *Prober) Close() { p.Heard() }
