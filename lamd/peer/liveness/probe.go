package liveness

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Prober tests the paths to the neighbours of a pod with TCP handshakes at their daemons' port, as a user may not be allowed to ping. The
// kernels complete them, however busy the supervisors are. One goroutine uses it.
type Prober struct {
	set  *Set
	port uint16
	sys  *kernel.Sys
	open map[int]netip.Addr // the pods, by the sockets of their probes
}

// NewProber returns a prober for the neighbours of a set.
func NewProber(s *Set, daemonPort uint16) *Prober {
	return &Prober{set: s, port: daemonPort, sys: kernel.New(nil), open: map[int]netip.Addr{}}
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
	_ = unix.Connect(fd, kernel.Sockaddr(unix.AF_INET, netip.AddrPortFrom(at, p.port))) // Heard looks at the result
	return p.sys.SetSockLinger(fd, true, 0)                                             // it leaves no port in TIME_WAIT
}

// Heard returns the pods that have answered since the last call, and ends all probes. It does not wait.
func (p *Prober) Heard() map[netip.Addr]bool {
	heard := map[netip.Addr]bool{}
	for fd, pod := range p.open {
		// A reset is an answer, too: the daemon has closed the probe, or is restarting.
		why, _ := p.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_ERROR) // it is open
		if _, err := unix.Getpeername(fd); err == nil || why == int(unix.ECONNREFUSED) || why == int(unix.ECONNRESET) {
			heard[pod] = true
		}
		_ = unix.Close(fd) // it carries no bytes
	}
	clear(p.open)
	return heard
}

// Close ends all probes.
func (p *Prober) Close() { p.Heard() }
