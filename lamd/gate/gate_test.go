package gate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/progtest"
)

// pod is a thread in a network namespace of its own.
type pod chan func()

func newPod(t *testing.T) pod {
	t.Helper()
	p, ready := make(pod), make(chan error)
	go func() { // ends with the test
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		ready <- unix.Unshare(unix.CLONE_NEWNET)
		for f := range p {
			f()
		}
	}()
	if err := <-ready; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { close(p) })
	return p
}

// do runs f in the pod.
func (p pod) do(t *testing.T, f func() error) {
	t.Helper()
	done := make(chan error)
	p <- func() { done <- f() }
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// address gives the loopback link an address and brings it up.
func address(ip string) error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	a, err := netlink.ParseAddr(ip)
	if err != nil {
		return err
	}
	return errors.Join(netlink.AddrAdd(lo, a), netlink.LinkSetUp(lo))
}

const outside = "192.0.2.10" // an address of the host

// opened returns a pod with a gate in this network namespace.
func opened(t *testing.T) pod {
	t.Helper()
	if f, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0); err != nil {
		t.Skipf("no links can be made: %v", err)
	} else if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if err := address(outside + "/32"); err != nil {
		t.Fatal(err)
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "gate"), os.NewFile(uintptr(pair[1]), "supervisor")
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(conf, []byte("search x.org\nnameserver 127.0.0.53\nnameserver 192.0.2.10\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := newPod(t)
	p.do(t, func() error {
		self := netip.MustParseAddr("10.130.0.1")
		if err := address("10.130.0.1/16"); err != nil {
			return err
		}
		link, err := MakeWayOut(self)
		if err != nil {
			return err
		}
		return openFor(ours, link, self, conf)
	})
	up, err := net.FileConn(theirs)
	if err != nil {
		t.Fatal(err)
	}
	files, err := receive(up.(*net.UnixConn))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- serve(ctx, files, zerolog.New(zerolog.NewTestWriter(t))) }()
	t.Cleanup(func() {
		cancel()
		<-done
		_ = ours.Close()
	})
	return p
}

// echo serves one connection or socket, and answers with what it hears.
func echo(t *testing.T, network, at string) string {
	t.Helper()
	if network == "udp4" {
		c, err := net.ListenPacket(network, at)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		go func() {
			for buf := make([]byte, 1<<16); ; {
				n, from, err := c.ReadFrom(buf)
				if err != nil {
					return
				}
				_, _ = c.WriteTo(buf[:n], from)
			}
		}()
		return c.LocalAddr().String()
	}
	l, err := net.Listen(network, at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(c, c)
				_ = c.Close()
			}()
		}
	}()
	return l.Addr().String()
}

// What a rank says to an address outside arrives there, and the answer comes back; what
// goes wrong there it learns as on the host.
func TestWayOut(t *testing.T) {
	progtest.InNamespace(t, func(t *testing.T) {
		p := opened(t)
		stream, packets := echo(t, "tcp4", outside+":0"), echo(t, "udp4", outside+":0")
		echo(t, "udp4", "127.0.0.53:53")
		echo(t, "tcp4", "127.0.0.53:53")
		closed := outside + ":9"
		for _, c := range []struct {
			network, to string
			size        int
			want        error
		}{
			{network: "tcp4", to: stream, size: 1},
			{network: "tcp4", to: stream, size: 5 << 20},
			{network: "tcp4", to: closed, want: unix.ECONNREFUSED},
			{network: "tcp4", to: "198.51.100.1:80", want: unix.ENETUNREACH},
			{network: "tcp4", to: "127.0.0.1:80", want: unix.ECONNREFUSED}, // the pod's own
			{network: "tcp4", to: "127.0.0.53:53", size: 100},
			{network: "udp4", to: packets, size: 1},
			{network: "udp4", to: packets, size: 65507},
			{network: "udp4", to: closed, size: 1, want: unix.ECONNREFUSED},
			{network: "udp4", to: "198.51.100.1:80", size: 1, want: unix.ENETUNREACH},
			{network: "udp4", to: "127.0.0.53:53", size: 100},
		} {
			t.Run(fmt.Sprintf("%s %s %d", c.network, c.to, c.size), func(t *testing.T) {
				p.do(t, func() error {
					if err := exchange(c.network, c.to, c.size); !errors.Is(err, c.want) {
						return fmt.Errorf("%w, want %w", err, c.want)
					}
					return nil
				})
			})
		}
	})
}

// exchange sends size bytes and expects them back, and then the end of a stream.
func exchange(network, to string, size int) error {
	c, err := net.DialTimeout(network, to, 5*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		return err
	}
	data := bytes.Repeat([]byte("lampause"), size/8+1)[:size]
	sent := make(chan error, 1)
	go func() {
		_, err := c.Write(data)
		if s, ok := c.(*net.TCPConn); ok && err == nil {
			err = s.CloseWrite()
		}
		sent <- err
	}()
	var got []byte
	if network == "tcp4" {
		got, err = io.ReadAll(c)
	} else {
		got = make([]byte, 1<<16)
		var n int
		n, err = c.Read(got)
		got = got[:n]
	}
	if err := errors.Join(err, <-sent); err != nil {
		return err
	}
	if !bytes.Equal(got, data) {
		return fmt.Errorf("%d bytes came back, other than the %d sent", len(got), len(data))
	}
	return nil
}
