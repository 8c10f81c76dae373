package gate

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// renewals is how often a link is renewed within the patience of others.
const renewals = 10

// longestLease is how long a link is waited for although it is renewed, in multiples of that patience.
const longestLease = 120

// Dir is a directory in which nodes signal each other by symbolic links, which a file server makes atomically.
type Dir struct {
	FD     int
	Remote bool
}

func (d Dir) stat(name string) (st unix.Statx_t, err error) {
	err = unix.Statx(d.FD, name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st)
	return st, err
}

func (d Dir) remove(name string) { _ = unix.Unlinkat(d.FD, name, 0) } // else it is taken for that of a lost node

// renew reports whether the link is still there.
func (d Dir) renew(name string) bool {
	err := unix.UtimesNanoAt(d.FD, name, nil, unix.AT_SYMLINK_NOFOLLOW)
	return !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESTALE)
}

// has may be wrong for a moment on NFS version 3, whose caches go by coarse times. Making a link, or reading the
// directory after that, is never answered from a cache.
func (d Dir) has(name string) bool {
	if d.Remote {
		_, _ = d.stat("")
		_ = unix.Linkat(d.FD, ".", d.FD, name, 0) // it fails, but a cached name is looked up first
	}
	return unix.Fstatat(d.FD, name, &unix.Stat_t{}, unix.AT_SYMLINK_NOFOLLOW) == nil
}

func (d Dir) awaitGone(name string, patience time.Duration) bool {
	return d.awaitNone(context.Background(), patience, func() []string {
		if d.has(name) {
			return []string{name}
		}
		return nil
	})
}

// lease is what a waiting node has seen of a link.
type lease struct {
	holder         string
	changed        unix.StatxTimestamp
	began, renewed time.Time
}

// holder returns the text of a link, "" if there is none.
func (d Dir) holder(name string) string {
	var text [64]byte
	n, _ := unix.Readlinkat(d.FD, name, text[:])
	return string(text[:max(n, 0)])
}

// expired looks at a link again.
func (l *lease) expired(d Dir, name string, patience time.Duration) bool {
	st, _ := d.stat(name) // else the next round finds it gone
	holder, now := d.holder(name), time.Now()
	switch {
	case holder != l.holder || l.began.IsZero():
		*l = lease{holder, st.Ctime, now, now}
	case st.Ctime != l.changed:
		l.changed, l.renewed = st.Ctime, now
	}
	return now.Sub(l.renewed) > patience || now.Sub(l.began) > longestLease*patience
}

// awaitNone waits until there are no links to list, or ctx ends. If leases expire, it removes their links and returns false.
func (d Dir) awaitNone(ctx context.Context, patience time.Duration, list func() []string) bool {
	leases, looked := map[string]*lease{}, time.Now()
	for pause := (backoff{}); ; pause.sleep() {
		names := list()
		if len(names) == 0 || ctx.Err() != nil {
			return true
		}
		if time.Since(looked) < patience/renewals {
			continue
		}
		looked = time.Now()
		d.renew(".") // for caches
		lost := false
		for _, name := range names {
			if leases[name] == nil {
				leases[name] = &lease{}
			}
			if leases[name].expired(d, name, patience) {
				d.remove(name)
				lost = true
			}
		}
		if lost {
			return false
		}
	}
}

// Unlock ends a lease. It returns false if that has expired, so that another node may have had the lock meanwhile.
type Unlock func() (held bool)

// tryLock makes a link and renews it until unlock. ok is false if there is one. Where none can be made, as on a full
// disk, the caller goes on without.
func (d Dir) tryLock(name string, patience time.Duration) (unlock Unlock, ok bool) {
	self, began := rand.Text(), time.Now()
	if err := unix.Symlinkat(self, d.FD, name); err != nil {
		return func() bool { return true }, !errors.Is(err, unix.EEXIST)
	}
	holds := func() bool {
		return d.Remote && time.Since(began) < patience/2 || d.has(name) && d.holder(name) == self
	}
	var mu sync.Mutex
	var timer *time.Timer
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(patience/renewals, func() {
		mu.Lock()
		defer mu.Unlock()
		if timer != nil && holds() && d.renew(name) {
			timer.Reset(patience / renewals)
		}
	})
	return func() bool {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
		held := holds()
		if held {
			d.remove(name)
		}
		return held
	}, true
}

// Lock keeps others who lock the same name waiting, until its lease ends.
func (d Dir) Lock(name string, patience time.Duration) Unlock {
	for lost := 0; lost < losses; {
		if unlock, ok := d.tryLock(name, patience); ok {
			return unlock
		}
		if !d.awaitGone(name, patience) {
			lost++
		}
	}
	return func() bool { return false }
}

// Contention tells whether a call needs a barrier. Most names are used by one node only, so that renaming a file
// there concerns no other. The first node to record a name in an epoch owns it, and all others call Visit before they
// use it. name is unique for a directory entry, and fit for a file name.
type Contention struct {
	Dir      // of the epoch
	Patience time.Duration
}

// Prefixes of links.
const (
	contended = "contended-" // leads to visited, or is the lock of an arrival
	vacated   = "vacated-"

	visited = "visited"
)

// Visit makes later arrivals at a name take a barrier, and waits for one that is under way without.
func (c Contention) Visit(name string) {
	c.awaitNone(context.Background(), c.Patience, func() []string {
		if !errors.Is(unix.Symlinkat(visited, c.FD, contended+name), unix.EEXIST) {
			return nil
		}
		if c.holder(contended+name) == visited {
			return nil
		}
		return []string{contended + name}
	})
}

// Arrive precedes a call that makes a name lead to older data. If ok, the call needs no barrier, and done follows it.
func (c Contention) Arrive(name string) (done func(), ok bool) {
	unlock, ok := c.tryLock(contended+name, c.Patience)
	return func() { unlock() }, ok
}

// Vacate records that paths may have led through a name that is now removed.
func (c Contention) Vacate(name string) { _ = unix.Symlinkat("-", c.FD, vacated+name) } // another node may have done so

// WasVacated reports whether any node has called Vacate.
func (c Contention) WasVacated(name string) bool { return c.has(vacated + name) }

// Reset forgets all visits, arrivals and removals. No node has calls, and each forgets which names it has used.
func (c Contention) Reset() {
	for _, link := range c.links(contended) {
		c.remove(link)
	}
}
