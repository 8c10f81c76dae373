package socket

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// guard takes a duplicate of fd for p, if one is wanted. Precondition: mu is held.
func (t *promotions) guard(p *promotion, fd int) (err error) {
	if !t.guarding || p.guard >= 0 {
		return nil
	}
	if t.hosted != nil {
		p.guardKey, err = t.hosted.guards.add(fd)
		return err
	}
	if p.link, err = os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd)); err == nil {
		p.guard, err = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	}
	if err != nil {
		p.guard = -1
		return fmt.Errorf("stream: guard tcp %s-%s: %w", p.was.Local, p.was.Remote, err)
	}
	return nil
}

// Guard sets whether promoted connections outlive the processes that have them, so that the other
// ends do not notice a death. The guards are taken at the next freeze; turning Guard off drops them
// at once. LetGo drops the guards of connections that a process has closed.
func (s *Streams) Guard(on bool) error {
	t := s.promoted
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.guarding = on; on {
		return nil
	}
	if t.hosted != nil {
		return t.hosted.guards.dropAll()
	}
	var errs []error
	for _, p := range t.byCookie {
		errs = append(errs, t.drop(&p.guard))
	}
	return errors.Join(errs...)
}

// guarded calls fn for every connection that has a guard, unless the pod is Hosted.
func (t *promotions) guarded(fn func(cookie uint64, p *promotion)) {
	if t == nil || t.hosted != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for cookie, p := range t.byCookie {
		if p.guard >= 0 {
			fn(cookie, p)
		}
	}
}

// Closed lists the guarded connections that are no longer at any of their descriptors: they were
// closed, or their processes have died. A connection that was only moved to another descriptor is
// listed too; LetGo does it no harm.
func (s *Streams) Closed() (cookies []uint64) {
	if h := s.promoted.onHost(); h != nil {
		return h.guards.listClosed()
	}
	s.promoted.guarded(func(cookie uint64, p *promotion) {
		has := func(at Slot) bool {
			link, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", at.PID, at.FD))
			return err == nil && link == p.link
		}
		if !slices.ContainsFunc(p.slots, has) {
			cookies = append(cookies, cookie)
		}
	})
	return cookies
}

// LetGo drops the guards of connections that Closed has listed, so that the other ends see them end.
func (s *Streams) LetGo(cookies []uint64) (err error) {
	if h := s.promoted.onHost(); h != nil {
		return h.guards.drop(cookies)
	}
	cookies = slices.Sorted(slices.Values(cookies))
	s.promoted.guarded(func(cookie uint64, p *promotion) {
		if _, listed := slices.BinarySearch(cookies, cookie); listed {
			err = errors.Join(err, s.promoted.drop(&p.guard))
		}
	})
	return err
}

// LetGoUnheld drops the guards of the connections that the last Scan of a Hosted pod has found in no process. Their
// other ends can be captured only once they have seen the end of the stream.
func (s *Streams) LetGoUnheld() error { return s.promoted.hosted.guards.dropMissing() }

// Unread lists the guarded connections that have unread bytes, as /proc/PID/fd calls them.
// The tables of the pod's network do not have them.
func (s *Streams) Unread() (links []string) {
	s.promoted.guarded(func(_ uint64, p *promotion) {
		if n, err := s.sys.SockIoctl(p.guard, unix.SIOCINQ); err == nil && n > 0 {
			links = append(links, p.link)
		}
	})
	return links
}

// wantsGuard returns a function that says whether a connection with these slots gets a guard. h may be nil.
func (h *Hosted) wantsGuard() func(slots []Slot) bool {
	known := map[int]bool{}
	return func(slots []Slot) bool {
		return h == nil || slices.ContainsFunc(slots, func(s Slot) bool {
			if _, ok := known[s.PID]; !ok {
				known[s.PID] = h.only(s.PID)
			}
			return known[s.PID]
		})
	}
}

// isGuarded reports whether a connection has a guard.
func (t *promotions) isGuarded(p *promotion) bool {
	return p.guard >= 0 || t.hosted != nil && t.hosted.guards.has(p.guardKey)
}
