package network

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// How often a Watch probes: more often while it is unclear whether a path is silent.
const (
	calm  = time.Second
	hurry = 500 * time.Millisecond
)

// WatchConfig is what a Watch needs. All fields are required.
type WatchConfig struct {
	Self   job.PodIndex
	Book   func() []job.PodAddress
	Prober Prober
	Port   uint16               // of the daemons, through which the pods connect
	Tell   func(podapi.Silence) // is called whenever the set of silent pods changes
	Log    zerolog.Logger
}

// Watch detects that a pod cannot reach others, as when a firewall blocks one of the cluster's ports. The daemons use
// other ports, and would never notice.
//
// It probes a few other pods, a few times a second at most. Their kernels answer even when the ranks
// are frozen or occupy all processors. So silence means that nothing gets through.
type Watch struct {
	cfg WatchConfig

	mu    sync.Mutex // guards below
	now   podapi.Silence
	turns int
	next  chan struct{} // closed and replaced after every turn
}

// NewWatch returns a watch over the paths to the other pods.
func NewWatch(cfg WatchConfig) *Watch { return &Watch{cfg: cfg, next: make(chan struct{})} }

// Prober is a liveness.Prober.
type Prober interface {
	Ping(pod netip.Addr) error
	Heard() map[netip.Addr]bool
	Close()
}

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	p := w.cfg.Prober
	defer p.Close()
	if len(w.cfg.Book()) < 2 {
		<-ctx.Done()
		return ctx.Err()
	}
	var before []job.PodAddress
	var paths *paths
	for {
		book := w.cfg.Book()
		if !slices.EqualFunc(book, before, func(a, b job.PodAddress) bool { return a.MAC == b.MAC }) {
			next := newPaths(w.cfg.Self, len(book))
			next.inherit(paths, func(o job.PodIndex) bool { return macOf(before, o) == macOf(book, o) })
			paths, before = next, book
			p.Heard() // drops the answers that have come
		}
		pause := hurry // not a ticker: every probe gets at least this time for its answer
		if w.turn(p, paths, book); !paths.unclear() {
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
func (w *Watch) turn(p Prober, paths *paths, book []job.PodAddress) {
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
		s.Cure = fmt.Sprintf("open TCP port %d between them (firewall?)", w.cfg.Port)
	}
	w.mu.Lock()
	news := !slices.Equal(s.Pods, w.now.Pods)
	w.now = s
	w.turns++
	close(w.next)
	w.next = make(chan struct{})
	w.mu.Unlock()
	if news {
		w.cfg.Log.Warn().Ints("pods", ints(s.Pods)).Msg("pods that do not answer on the network of the job")
		w.cfg.Tell(s)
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
