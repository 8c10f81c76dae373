package network

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
)

// wire is a Prober whose pings are answered at once, except by one pod.
type wire struct {
	blocked atomic.Pointer[netip.Addr]
	heard   map[netip.Addr]bool
}

func (w *wire) Ping(pod netip.Addr) error {
	w.heard[pod] = *w.blocked.Load() != pod
	return nil
}

func (w *wire) Heard() (heard map[netip.Addr]bool) {
	heard, w.heard = w.heard, map[netip.Addr]bool{}
	return heard
}

func (*wire) Close() {}

// Three pods on three hosts, whose firewalls close the port and open it again.
func TestWatch(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var book []job.PodAddress
		for i := range byte(3) {
			book = append(book, job.PodAddress{Pod: job.PodIndex(i), IP: netip.AddrFrom4([4]byte{10, 0, 0, i + 1}), MAC: fmt.Sprint(i)})
		}
		prober, told := new(wire), make(chan podapi.Silence, 8)
		prober.blocked.Store(&book[2].IP)
		w := NewWatch(WatchConfig{Book: func() []job.PodAddress { return book }, Prober: prober, Port: 7949, Tell: func(s podapi.Silence) { told <- s }})
		go func() { _ = w.Run(t.Context()) }()
		await := func(want string, never bool) {
			t.Helper()
			if s := <-told; fmt.Sprint(s.Pods) != want || s.Never != never || strings.Contains(s.Cure, "7949") != (len(s.Pods) > 0) {
				t.Errorf("%+v, want %s", s, want)
			}
		}
		await("[2]", true)
		prober.blocked.Store(&netip.Addr{})
		await("[]", false)
		prober.blocked.Store(&book[1].IP)
		await("[1]", false)
	})
}
