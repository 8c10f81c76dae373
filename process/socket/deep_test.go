package socket

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// deepPair is an idlePair on hosts with the usual small net.core.wmem_max and rmem_max.
func deepPair(t *testing.T) ([]*party, *labHosts) {
	t.Helper()
	if !kernel.SocketBufLock.Available() {
		t.Skip("the kernel has no SO_BUF_LOCK")
	}
	return idlePair(t, defaultRoom, nil)
}

func (p *party) option(level, opt int) (v int) {
	p.with(func(fd int) {
		var err error
		v, err = unix.GetsockoptInt(fd, level, opt)
		must(p.t, err)
	})
	return v
}

// TestDeepUnderSmallLimits: a connection takes a megabyte that nobody reads, and no more than a pod can take back.
func TestDeepUnderSmallLimits(t *testing.T) {
	ps, _ := deepPair(t)
	mustCheckpoint(t, ps, 1)
	sent := 0
	for range 3 {
		sent = ps[0].fill(sent, endless)
		mustCheckpoint(t, ps, 1)
	}
	if sent < 1<<20 || sent > deepHolds {
		t.Errorf("%d bytes in flight", sent)
	}
	rollBack(ps, 1)
	ps[1].reads(0, sent, false)
}

// TestDeepGrows: bytes that have no room when they are written again get some, and only for that moment.
func TestDeepGrows(t *testing.T) {
	ps, _ := deepPair(t)
	sent := []int{ps[0].fill(0, deepHolds), ps[1].fill(0, deepHolds)}
	mustCheckpoint(t, ps, 1)
	for _, p := range ps {
		if size := p.option(unix.SOL_SOCKET, unix.SO_RCVBUF); size > deepReceive || size < deepReceive*9/10 {
			t.Errorf("receive buffer of %d bytes", size)
		}
	}
	const small = 32 << 10
	for _, p := range ps { // as if the bytes took more room the second time
		p.with(func(fd int) {
			must(t, errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, small), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4*small)))
		})
	}
	for range 2 {
		mustCheckpoint(t, ps, 1)
		if size := ps[0].option(unix.SOL_SOCKET, unix.SO_RCVBUF); size != 8*small {
			t.Errorf("the program's receive buffer has %d bytes", size)
		}
	}
	if !ps[0].onHost() {
		t.Error("it is not promoted any more")
	}
	ps[1].reads(0, sent[0], false)
	ps[0].reads(0, sent[1], false)
}

// TestShallowHost: where a receive buffer cannot grow, both ends keep within the hosts' limits.
func TestShallowHost(t *testing.T) {
	ps, hosts := idlePair(t, defaultRoom, nil)
	hosts.shallow()
	sent := ps[0].fill(0, 2*defaultRoom)
	mustCheckpoint(t, ps, 0)
	ps[1].reads(0, sent, false)
	mustCheckpoint(t, ps, 1)
	more := ps[0].fill(sent, endless)
	if mustCheckpoint(t, ps, 1); more-sent > holds(defaultRoom) {
		t.Errorf("%d bytes in flight", more-sent)
	}
	ps[1].reads(sent, more, false)
}
