package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/nodelink"
	"github.com/lampause/lampause/lamd/peer/liveness"
)

// How often a Watch probes: more often while it is unclear whether a path is silent.
const (
	calm  = time.Second
	hurry = 500 * time.Millisecond
)

// Watch detects that ranks cannot reach those of other pods, because of a firewall, a switch that
// refuses a hardware address, or a missing route. The daemons use another network or port, and would
// never notice.
//
// It pings a few other pods, a few times a second at most. Their kernels answer even when the ranks
// are frozen or occupy all processors, and the answers are queued until the Watch is scheduled. So
// silence means that nothing gets through.
type Watch struct {
	place func() (self job.PodAddress, book []job.PodAddress, version int) // as Link.place
	open  func() (prober, error)                                           // nil for a pod without a link
	cure  func() string
	tell  func(podapi.Silence)
	log   zerolog.Logger

	mu    sync.Mutex // guards below
	now   podapi.Silence
	turns int
	next  chan struct{} // closed and replaced after every turn
}

// NewWatch returns a watch over the paths of a link. It calls tell whenever the set of silent pods
// changes.
func NewWatch(l *Link, tell func(podapi.Silence), log zerolog.Logger) *Watch {
	w := &Watch{place: l.place, cure: nodelink.Cure, tell: tell, log: log, next: make(chan struct{})}
	if !l.ready {
		w.open = func() (prober, error) { return newPinger() }
	}
	return w
}

// NewHostWatch is NewWatch for a pod in the hosts' network.
func NewHostWatch(self job.PodAddress, book func() []job.PodAddress, lines *liveness.Set, tell func(podapi.Silence), log zerolog.Logger) *Watch {
	var last []job.PodAddress
	version := 0
	return &Watch{
		place: func() (job.PodAddress, []job.PodAddress, int) {
			if now := book(); !slices.EqualFunc(now, last, func(a, b job.PodAddress) bool { return a.MAC == b.MAC }) {
				last, version = now, version+1
			}
			return self, last, version
		},
		open: func() (prober, error) { return liveness.NewProber(lines), nil },
		cure: func() string { return "open all TCP ports between them (firewall?)" },
		tell: tell, log: log, next: make(chan struct{}),
	}
}

// prober is a pinger, or a liveness.Prober.
type prober interface {
	Ping(pod netip.Addr) error
	Heard() map[netip.Addr]bool
	Close()
}

// Run watches until ctx ends. A pod without a link or without others, or one that may
// not ping, is not watched.
func (w *Watch) Run(ctx context.Context) error {
	self, book, _ := w.place()
	before := book
	if w.open == nil || len(book) < 2 {
		<-ctx.Done()
		return ctx.Err()
	}
	p, err := w.open()
	if err != nil {
		w.log.Warn().Err(err).Msg("the network between the pods is not watched")
		<-ctx.Done()
		return ctx.Err()
	}
	defer p.Close()
	version := -1
	var paths *paths
	for {
		var now int
		if _, book, now = w.place(); now != version { // new, moved, cut or connected
			next := newPaths(self.Pod, len(book))
			next.inherit(paths, func(o job.PodIndex) bool { return macOf(before, o) == macOf(book, o) })
			version, paths, before = now, next, book
			p.Heard() // drops the answers that have come
		}
		pause := hurry // not a ticker: every probe gets at least this time for its answer
		if now > 0 {
			w.turn(p, paths, book)
		}
		if now <= 0 || !paths.unclear() {
			if pause = wait.UntilTick(calm); pause < hurry {
				pause += calm
			}
		}
		if !wait.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

// macOf returns the hardware address of a pod, which changes every time the pod is built.
func macOf(book []job.PodAddress, o job.PodIndex) string {
	for _, a := range book {
		if a.Pod == o {
			return a.MAC
		}
	}
	return ""
}

// turn probes once, and reports what has changed.
func (w *Watch) turn(p prober, paths *paths, book []job.PodAddress) {
	of := func(o job.PodIndex) netip.Addr {
		i := slices.IndexFunc(book, func(a job.PodAddress) bool { return a.Pod == o })
		return book[max(i, 0)].IP
	}
	heard, answered := p.Heard(), map[job.PodIndex]bool{}
	for _, a := range book {
		if heard[a.IP] {
			answered[a.Pod] = true
		}
	}
	for _, o := range paths.turn(answered) {
		if err := p.Ping(of(o)); err != nil {
			paths.notAsked(o)
		}
	}
	var s podapi.Silence
	if s.Pods, s.Never = paths.silent(); len(s.Pods) > 0 {
		s.Cure = w.cure()
	}
	w.mu.Lock()
	news := !slices.Equal(s.Pods, w.now.Pods)
	w.now = s
	w.turns++
	close(w.next)
	w.next = make(chan struct{})
	w.mu.Unlock()
	if news {
		w.log.Warn().Ints("pods", ints(s.Pods)).Msg("pods that do not answer on the network of the job")
		w.tell(s)
	}
}

func ints(pods []job.PodIndex) []int {
	out := make([]int, len(pods))
	for i, p := range pods {
		out[i] = int(p)
	}
	return out
}

// Confirm returns the pods that stay silent after enough new probes. A caller that knows that all
// pods exist now learns whether they are reachable.
//
// Expected errors: the context's.
func (w *Watch) Confirm(ctx context.Context) (podapi.Silence, error) {
	for from := -1; ; {
		w.mu.Lock()
		now, turns, next := w.now, w.turns, w.next
		w.mu.Unlock()
		if from < 0 {
			from = turns
		}
		if len(now.Pods) == 0 || turns > from+patience {
			return now, nil
		}
		if !wait.For(ctx, next) {
			return podapi.Silence{}, ctx.Err()
		}
	}
}

// pinger sends ICMP echo requests from this network namespace, and collects the answers.
// One goroutine uses it.
type pinger struct {
	fd  int
	seq uint16
}

// newPinger returns a pinger. The pod's supervisor is root in the namespace that owns its
// network, and may have a raw socket (packet(7), raw(7)).
func newPinger() (*pinger, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP)
	if err != nil {
		return nil, fmt.Errorf("socket for pings: %w", err)
	}
	const icmpFilter = 1 // linux/icmp.h: a bit set is a type that is not wanted
	if err := unix.SetsockoptInt(fd, unix.SOL_RAW, icmpFilter, ^(1 << icmpReply)); err != nil {
		return nil, errors.Join(fmt.Errorf("filter for pings: %w", err), unix.Close(fd))
	}
	return &pinger{fd: fd}, nil
}

// Close closes the socket.
func (p *pinger) Close() { _ = unix.Close(p.fd) }

// Types of ICMP messages, and the identifier that tells our answers from those to a
// program of the job ("LM").
const (
	icmpReply = 0
	icmpEcho  = 8
	icmpID    = 0x4c4d
)

// Ping asks for an answer from a.
//
// Expected errors: those of the kernel, such as ENETUNREACH while the link is down.
func (p *pinger) Ping(a netip.Addr) error {
	p.seq++
	b := make([]byte, 8, 16)
	b[0] = icmpEcho
	binary.BigEndian.PutUint16(b[4:], icmpID)
	binary.BigEndian.PutUint16(b[6:], p.seq)
	b = append(b, "lampause"...)
	binary.BigEndian.PutUint16(b[2:], checksum(b))
	return unix.Sendto(p.fd, b, 0, &unix.SockaddrInet4{Addr: a.As4()})
}

// checksum is that of the internet (RFC 1071) over an even number of bytes.
func checksum(b []byte) uint16 {
	var sum uint32
	for i := 0; i < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	sum = sum>>16 + sum&0xffff
	return ^uint16(sum + sum>>16)
}

// Heard returns the addresses that have answered since the last call. It does not wait.
func (p *pinger) Heard() map[netip.Addr]bool {
	out := map[netip.Addr]bool{}
	for buf := make([]byte, 256); ; {
		n, from, err := unix.Recvfrom(p.fd, buf, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return out
		}
		head := int(buf[0]&15) * 4 // of IP
		if a, ok := from.(*unix.SockaddrInet4); ok && n >= head+8 && buf[head] == icmpReply && binary.BigEndian.Uint16(buf[head+4:]) == icmpID {
			out[netip.AddrFrom4(a.Addr)] = true
		}
	}
}
