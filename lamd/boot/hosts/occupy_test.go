package hosts

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
)

// loopback returns two addresses of this machine that no other test has.
func loopback() []netip.Addr {
	a := netip.AddrFrom4([4]byte{127, byte(1 + rand.N(250)), byte(rand.N(250)), 1})
	return []netip.Addr{a, a.Next()}
}

// TestOccupy: clusters that are booted at the same moment on the same hosts have ports of their
// own, and none that another program has on one of these.
func TestOccupy(t *testing.T) {
	at := loopback()
	other, err := new(net.ListenConfig).Listen(t.Context(), "tcp", netip.AddrPortFrom(at[1], 7956).String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	from, err := ParsePorts("7950-7962")
	if err != nil || from.clusters() != 3 {
		t.Fatal(from, err)
	}
	both := make([]*boot, 2)
	errs := make([]error, len(both))
	var done sync.WaitGroup
	for i := range both {
		b := &boot{o: Options{Ports: from}}
		both[i] = b
		for _, a := range at {
			s, err := call(t.Context(), a.String(), []string{os.Args[0], "agent"})
			if err != nil {
				t.Fatal(err)
			}
			defer s.close()
			b.hosts = append(b.hosts, &host{s: s, addr: a})
		}
		done.Go(func() { errs[i] = b.occupy(t.Context(), "word") })
	}
	done.Wait()
	first := map[int]bool{}
	for i, b := range both {
		if errs[i] != nil {
			t.Fatal(errs[i])
		}
		first[b.ports.TCP[0]] = true
	}
	if !first[7950] || !first[7958] {
		t.Errorf("ports from %v on, want 7950 and 7958", first)
	}
}

// TestKept: a cluster keeps its ports while its daemon is away. Others do not even try them, as
// the daemon may be about to start.
func TestKept(t *testing.T) {
	b := &boot{o: Options{Ports: Ports{7950, 7953}}}
	b.settlePorts(7950)
	order := listenOrder{loopback()[0], "word", b.ports}
	p, err := listen(context.Background(), order)
	if err != nil {
		t.Fatal(err)
	}
	p.handOver()
	daemon, err := new(net.ListenConfig).Listen(t.Context(), "tcp", netip.AddrPortFrom(order.Addr, 7950).String())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := listen(t.Context(), order); apierror.CodeOf(err) != apierror.Busy || !strings.Contains(err.Error(), fmt.Sprintf("UDP port %d ", b.ports.Kept)) {
		t.Errorf("another cluster takes them: %v", err)
	}
	if err := daemon.Close(); err != nil {
		t.Fatal(err)
	}
	p.close()
	if p, err = listen(t.Context(), order); err != nil {
		t.Errorf("not free after its end: %v", err)
	}
	p.close()
}

// TestBootAfterHalt: a boot names a default port that stays in use, and gets one whose daemon is ending.
func TestBootAfterHalt(t *testing.T) {
	at := loopback()[0]
	daemon, err := new(net.ListenConfig).Listen(t.Context(), "tcp", netip.AddrPortFrom(at, 7947).String())
	if err != nil {
		t.Fatal(err)
	}
	s, err := call(t.Context(), at.String(), []string{os.Args[0], "agent"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	b := &boot{hosts: []*host{{s: s, addr: at}}}
	if err := b.occupy(t.Context(), "word"); err == nil || !strings.Contains(err.Error(), "TCP port 7947 ") {
		t.Errorf("beside a daemon: %v", err)
	}
	time.AfterFunc(askEvery, func() { _ = daemon.Close() })
	if err := b.occupy(t.Context(), "word"); err != nil {
		t.Errorf("after its end: %v", err)
	}
}
