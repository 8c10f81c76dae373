// Package liveness tells the pods of a job that one of them has died, long before the leader can.
// They stop their processes, which would otherwise see their connections end, and fail.
//
// A lifeline is an idle TCP connection between two supervisors. The kernel closes it when a supervisor is killed. Each pod
// has lifelines to its neighbours, and passes every loss on to them.
package liveness

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

const (
	// ackLimit bounds the wait of Announce.
	ackLimit = 250 * time.Millisecond
	// holdLimit is how long a loss counts without a recovery. A firewall may have reset the lifeline of a healthy pod.
	holdLimit = 30 * time.Second
)

// Config is what a Set needs. All fields are required.
type Config struct {
	Pod  job.PodIndex
	Join func(ctx context.Context, pod netip.Addr, name string) (fd int, err error) // as socket.Hosts
	// Stop and Continue act on the processes of this pod. They may be repeated, and must not call the Set.
	Stop, Continue func()
	Log            zerolog.Logger
}

// Set holds the lifelines of a pod. Safe for concurrent use.
type Set struct {
	cfg       Config
	holdLimit time.Duration

	mu        sync.Mutex // guards below, and what changes in a line
	self      job.PodAddress
	pods      map[string]job.PodIndex // the other builds whose loss counts, by their MAC
	dismissed map[string]bool         // by MAC
	lost      map[string]bool         // likewise
	lines     map[job.PodIndex]*line
	ended     bool
}

// New returns a set without lifelines.
func New(cfg Config) *Set {
	return &Set{
		cfg: cfg, holdLimit: holdLimit,
		pods: map[string]job.PodIndex{}, dismissed: map[string]bool{}, lost: map[string]bool{}, lines: map[job.PodIndex]*line{},
	}
}

// allUpTo is the number of pods up to which all are neighbours.
const allUpTo = 16

// Near returns the pods that pod self of n watches, the next pod first: all others in a small job,
// else those at distances 1, 2, 4 and so on. So every pod is watched by several, a job of 1,000 pods
// has 10,000 paths to watch instead of a million, and a host or rack that is cut off from the others
// is detected.
func Near(self job.PodIndex, n int) []job.PodIndex {
	var out []job.PodIndex
	for d := 1; d < n; {
		out = append(out, job.PodIndex((int(self)+d)%n))
		if n > allUpTo {
			d *= 2
		} else {
			d++
		}
	}
	return out
}

// Follow connects to the new neighbours in an address book, in the background.
func (s *Set) Follow(book []job.PodAddress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	own := slices.IndexFunc(book, func(a job.PodAddress) bool { return a.Pod == s.cfg.Pod })
	if s.ended || own < 0 || len(book) < 2 {
		return
	}
	s.self = book[own]
	clear(s.pods)
	near := Near(s.cfg.Pod, len(book))
	for _, a := range book {
		if a.Pod == s.cfg.Pod || s.dismissed[a.MAC] {
			continue
		}
		s.pods[a.MAC] = a.Pod
		old := s.lines[a.Pod]
		if old != nil && old.peer.MAC == a.MAC || !slices.Contains(near, a.Pod) && !slices.Contains(Near(a.Pod, len(book)), s.cfg.Pod) {
			continue
		}
		old.close()
		s.lines[a.Pod] = s.startLine(a)
	}
}

// Dismiss forgets the present builds of the pods that a recovery replaces. Unless other pods are lost, too, it calls Continue.
func (s *Set) Dismiss(replaced []job.PodIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for mac, pod := range s.pods {
		if slices.Contains(replaced, pod) {
			s.dismissed[mac] = true
			delete(s.pods, mac)
			delete(s.lost, mac)
			s.lines[pod].close()
		}
	}
	if len(s.lost) == 0 {
		s.cfg.Continue()
	}
}

// Announce reports this pod as lost, waits a moment until its neighbours have stopped, and calls Close.
func (s *Set) Announce(ctx context.Context) {
	s.mu.Lock()
	var told []*line
	for _, l := range s.lines {
		if l.send(message{Lost: s.self.MAC}) {
			told = append(told, l)
		}
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, ackLimit)
	defer cancel()
	for _, l := range told {
		wait.For(ctx, l.done)
	}
	s.Close()
}

// Close ends the lifelines for good, so that the end of this pod stops no other. It may be repeated.
func (s *Set) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	clear(s.pods)
	clear(s.lost)
	for _, l := range s.lines {
		l.close()
	}
}

// noteLoss stops the processes of this pod, and tells the neighbours.
func (s *Set) noteLoss(mac string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	pod, known := s.pods[mac]
	if !known || s.lost[mac] {
		return
	}
	s.lost[mac] = true
	s.cfg.Stop()
	for _, l := range s.lines {
		l.send(message{Lost: mac})
	}
	s.cfg.Log.Warn().Int("peer", int(pod)).Msg("another pod has ended; ranks are stopped for the recovery")
	time.AfterFunc(s.holdLimit, func() { s.expireLoss(mac) })
}

func (s *Set) expireLoss(mac string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counted := s.lost[mac]
	if delete(s.lost, mac); counted && len(s.lost) == 0 {
		s.cfg.Log.Warn().Msg("no recovery has followed the end of a lifeline; ranks go on")
		s.cfg.Continue()
	}
}

// connectLimit is how long a neighbour may lack its lifeline before it counts as unreachable.
const connectLimit = 20 * time.Second

var errNotWatched = errors.New("the pod is starting or has been replaced")

// findTarget returns the host of a neighbour; the zero value if it has never been reached.
func (s *Set) findTarget(pod netip.Addr) (netip.Addr, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.lines {
		if l.peer.IP == pod && !l.closed && (l.target.IsValid() || l.unreachable) {
			return l.target, nil
		}
	}
	return netip.Addr{}, errNotWatched
}
