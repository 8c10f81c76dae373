package socket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
)

// hostedPod is a Hosted pod on the loopback, whose process is the test.
type hostedPod struct {
	*Hosted
	t       *testing.T
	streams *Streams
	fds     []int
}

func newHostedPod(t *testing.T) *hostedPod {
	p := &hostedPod{t: t}
	lo, err := netlink.LinkByName("lo")
	if formattest.Must(t, err); lo.Attrs().Flags&net.FlagUp == 0 { // that of the lab
		formattest.Must(t, netlink.LinkSetUp(lo))
	}
	p.Hosted, err = NewHosted(PodConfig{
		Sys: kernel.New(nil), Self: netip.MustParseAddr("192.0.2.1"), Processes: func() []int { return nil }, Guarded: func(int) bool { return false },
	})
	formattest.Must(t, err)
	p.streams = p.Streams()
	p.At(netip.MustParseAddr("127.0.0.1"))
	p.streams.listFDs = func(int) ([]int, error) { return p.fds, nil }
	return p
}

func (p *hostedPod) keep(fd int, err error) int {
	formattest.Must(p.t, err)
	p.t.Cleanup(func() { _ = unix.Close(fd) })
	p.fds = append(p.fds, fd)
	return fd
}

func (p *hostedPod) listen() (fd int, at netip.AddrPort) {
	fd = p.keep(p.sys.Socket(-1, unix.AF_INET))
	formattest.Must(p.t, p.Bind(fd, netip.AddrPortFrom(p.self, 0), true), p.Listen(fd, 8))
	at, _, _, err := p.Names(fd)
	formattest.Must(p.t, err)
	return fd, netip.AddrPortFrom(p.self, at.Port())
}

func (p *hostedPod) dial(to netip.AddrPort) int {
	fd := p.keep(p.sys.Socket(-1, unix.AF_INET))
	at, _ := p.Resolve(to)
	if err := p.Dial(fd, netip.AddrPortFrom(at.Addr(), to.Port()), at, false); !errors.Is(err, unix.EINPROGRESS) {
		formattest.Must(p.t, err)
	}
	return fd
}

func (p *hostedPod) accept(listener int) int {
	return p.keep(acceptFromJob(p.t, p.Hosted, listener), nil)
}

func acceptFromJob(t testing.TB, h *Hosted, listener int) int {
	fd, sa, err := unix.Accept4(listener, unix.SOCK_CLOEXEC)
	must(t, err)
	from, _ := kernel.AddrPort(sa)
	to, _ := kernel.AddrOf(h.sys.SockName(fd))
	caller, ok := h.Vouch(from, to)
	if !ok {
		t.Fatalf("the pod does not know its connection from %v", from)
	}
	must(t, h.Accepted(fd, from, to, caller, false))
	return fd
}

func (p *hostedPod) checkpoint(name string) (*Record, error) {
	return checkpointPod(p.t.Context(), p.Hosted, name, p.fds)
}

// checkpointPod captures the sockets of this process, which has them at fds.
func checkpointPod(ctx context.Context, h *Hosted, name string, fds []int) (*Record, error) {
	set, err := h.Streams().Scan(ctx, []Process{{PID: os.Getpid()}})
	if err != nil {
		return nil, err
	}
	defer set.Close() //nolint:errcheck // the test is over
	if err := set.Refusal(); err != nil {
		return nil, err
	}
	if err := errors.Join(set.CaptureSend(ctx), set.CaptureRecv(ctx)); err != nil {
		return nil, err
	}
	peers, err := Pair(map[job.PodIndex][]Mark{0: set.Marks()})
	if err != nil {
		return nil, err
	}
	rec, err := set.Record()
	if err != nil {
		return nil, err
	}
	err = set.Settle(ctx, rec, peers[0], Settling{Name: name, Replace: func(_ context.Context, sockets map[uint64]int) (err error) {
		for _, fd := range fds {
			if cookie, _ := h.sys.SockCookie(fd); sockets[cookie] > 0 {
				err = errors.Join(err, unix.Dup3(sockets[cookie], fd, unix.O_CLOEXEC))
			}
		}
		return err
	}})
	return rec, errors.Join(err, rec.Trim(peers[0]))
}

// write sends random bytes, as many of most as fit.
func (p *hostedPod) write(fd int, r *rand.ChaCha8, most int) []byte {
	all := make([]byte, most)
	_, _ = r.Read(all)
	sent := 0
	for idle := 0; sent < most && idle < 3; {
		n, err := p.sys.Send(fd, all[sent:min(most, sent+1+int(r.Uint64()%70000))])
		formattest.Must(p.t, err)
		if sent += n; n == 0 {
			_, _ = p.sys.Poll(fd, unix.POLLOUT, 5)
			idle++
		}
	}
	return all[:sent]
}

// wantRead ends the stream from one socket, and reads all of it at the other.
func (p *hostedPod) wantRead(what string, from, to int, want []byte) {
	formattest.Must(p.t, p.sys.Shutdown(from, unix.SHUT_WR))
	var got []byte
	for block := make([]byte, 1<<16); ; {
		ready, _ := p.sys.Poll(to, unix.POLLIN, 10000)
		n, _, err := p.sys.Receive(to, block)
		if got = append(got, block[:max(n, 0)]...); n <= 0 || ready == 0 {
			if err != nil || !bytes.Equal(got, want) {
				p.t.Errorf("%s: read %d bytes that differ from the %d written: %v", what, len(got), len(want), err)
			}
			return
		}
	}
}

// Whatever is in flight, a checkpoint leaves it there, and another pod gets it back although its listener's port is taken.
func TestHostedBytesComeBack(t *testing.T) {
	for seed := range byte(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, p := rand.NewChaCha8([32]byte{seed}), newHostedPod(t)
			listener, at := p.listen()
			peer, written := map[int]int{}, map[int][]byte{}
			for _, most := range []int{0, int(r.Uint64() % 100000), 8 << 20} {
				client := p.dial(at)
				server := p.accept(listener)
				peer[client], peer[server] = server, client
				written[client], written[server] = p.write(client, r, most), p.write(server, r, most)
			}
			_, err := p.checkpoint("1")
			rec, again := p.checkpoint("2")
			formattest.Must(t, err, again)

			q := newHostedPod(t)
			back, err := q.streams.Restore(t.Context(), rec, nil, 2)
			formattest.Must(t, err)
			defer back.Close() //nolint:errcheck // the test is over
			formattest.Must(t, back.Release(t.Context()))
			restored := func(fd int) int {
				cookie, _ := p.sys.SockCookie(fd)
				return back.File(cookie).FD()
			}
			for _, fd := range p.fds {
				local, remote, _, _ := p.Names(fd)
				if l, r, _, err := q.Names(restored(fd)); err != nil || l != local || r != remote {
					t.Errorf("%v-%v has become %v-%v: %v", local, remote, l, r, err)
				}
			}
			for from, to := range peer {
				q.wantRead("restored", restored(from), restored(to), written[from])
				p.wantRead("after the checkpoints", from, to, written[from])
			}
			if now, _ := q.Resolve(at); !now.IsValid() || now.Port() == at.Port() {
				t.Errorf("port %d, which the first pod still has, leads to %v", at.Port(), now)
			}
		})
	}
}
