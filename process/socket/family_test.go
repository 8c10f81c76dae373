package socket

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/formattest"
)

// socket6 returns a new IPv6 socket.
func (s *podStage) socket6() int {
	s.t.Helper()
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		s.t.Skipf("no IPv6 here: %v", err)
	}
	return s.own(fd)
}

// TestIPv6 takes connections of IPv6 sockets back: native ones, and IPv4 clients of a listener for both.
func TestIPv6(t *testing.T) {
	for name, address := range map[string]string{"native": "[::1]:4444", "mapped": "10.9.0.1:4444"} {
		t.Run(name, func(t *testing.T) {
			s, to := newPodStage(t), netip.MustParseAddrPort(address)
			l := s.socket6()
			formattest.Must(t, s.hosted.Bind(l, netip.AddrPortFrom(netip.IPv6Unspecified(), to.Port()), true), s.hosted.Listen(l, 5))
			dial := func() (fd int) {
				if to.Addr().Is4() {
					fd = s.socket()
				} else {
					fd = s.socket6()
				}
				s.connect(fd, to)
				return fd
			}
			a, b := dial(), s.accept(l)
			s.write(a, "one ")
			s.arrives(b, 4)
			rec, err := s.capture()
			must(t, err)
			s.write(a, "lost")
			for gen := range uint64(2) {
				must(t, s.back(rec, gen))
				s.write(a, "two")
				s.expect(b, "one two")
				s.write(b, "three")
				s.expect(a, "three")
			}
			s.anew(rec)
			s.write(a, "four")
			s.expect(b, "one four")
			s.write(dial(), "five")
			s.expect(s.accept(l), "five")
		})
	}
}

// Sockets that were bound or new at the epoch can be set up again after a rollback.
func TestSocketsThatAreBeingSetUp(t *testing.T) {
	s := newPodStage(t)
	l := s.listener()
	server, client := s.socket6(), s.socket()
	must(t, unix.SetsockoptInt(server, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1))
	must(t, s.hosted.Bind(server, netip.AddrPortFrom(netip.IPv6Unspecified(), s.newest().Port()), true))
	rec, err := s.capture()
	must(t, err)
	for gen := range uint64(2) {
		must(t, s.hosted.Listen(server, 5))
		must(t, s.hosted.Bind(client, netip.AddrPortFrom(s.hosted.self, s.newest().Port()+1), true))
		s.connect(client, s.newest())
		s.write(client, "here")
		accepted := s.accept(l)
		s.expect(accepted, "here")
		s.close(accepted)
		must(t, s.back(rec, gen))
	}
}
