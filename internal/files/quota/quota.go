// Package quota finds out how much more a user may store on a file system. statfs(2) reports that
// for the disk and for a project directory, but not for a user or a group: for those the package
// asks the kernel, or the NFS server as quota(1) does.
package quota

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// Limit is how much there may be of something, and how much of that is left.
type Limit struct{ Free, All int64 }

// None is the Limit of an unlimited resource.
func None() Limit { return Limit{math.MaxInt64 / 4, math.MaxInt64 / 4} }

// Room is what is left of bytes and of files.
type Room struct{ Bytes, Files Limit }

// Unlimited is the Room of an owner without a quota.
func Unlimited() Room { return Room{None(), None()} }

// Within returns the tighter limits of two.
func (r Room) Within(o Room) Room {
	if o.Bytes.Free < r.Bytes.Free {
		r.Bytes = o.Bytes
	}
	if o.Files.Free < r.Files.Free {
		r.Files = o.Files
	}
	return r
}

// limitOf counts a soft limit only when its grace period is nearly over: people exceed it on
// purpose, for days.
func limitOf(hard, soft, used int64, grace time.Duration) Limit {
	switch {
	case soft > 0 && used > soft && grace < time.Hour:
		return Limit{0, soft}
	case hard > 0:
		return Limit{max(0, hard-used), hard}
	}
	return None()
}

// Mount is a file system as proc_pid_mountinfo(5) names it.
type Mount struct{ Kind, Source, Options string }

// owner is a user or a group, with the numbers of quotactl(2).
type owner struct{ kind, id uint32 }

const (
	user = iota
	group
)

// rest is how long it takes to notice a new quota, or a server that is back.
const rest = time.Minute

// Quota holds the quotas of one user and one group on a file system. Safe for concurrent use.
type Quota struct {
	owners []owner
	find   func() (asker, error)

	mu    sync.Mutex // guards below
	ask   asker      // nil when no source of quotas answers
	why   error      // why ask is nil
	room  Room       // the last answer
	until time.Time  // how long room, or why, is valid
}

type asker func(owner) (Room, error)

// New returns the quotas of a user and a group on the file system of dir, which stays the
// caller's. They are not known before Find.
func New(dir int, m Mount, uid, gid uint32) *Quota {
	q := &Quota{owners: []owner{{user, uid}, {group, gid}}, room: Unlimited()}
	q.find = func() (asker, error) { return func(o owner) (Room, error) { return askKernel(dir, o) }, nil }
	if strings.HasPrefix(m.Kind, "nfs") {
		q.find = func() (asker, error) { return findServer(m, portmapperPort, q.owners[0]) }
	}
	return q
}

// Find looks for the source of the quotas, unless it is known or was just tried. With a server that
// does not answer this takes a second, so nothing should wait for it. Only one goroutine calls it.
func (q *Quota) Find() {
	q.mu.Lock()
	due := q.ask == nil && !time.Now().Before(q.until)
	q.mu.Unlock()
	if !due {
		return
	}
	ask, err := q.find()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ask, q.why = ask, err; err != nil {
		q.until = time.Now().Add(rest)
	}
}

// Left returns the remaining room. If there is plenty, the answer may be up to a minute old,
// because a thousand nodes may ask.
//
// Expected errors: the reason why the quota is unknown. The room is Unlimited then.
func (q *Quota) Left() (Room, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ask == nil || time.Now().Before(q.until) {
		return q.room, q.why
	}
	q.room = Unlimited()
	for _, o := range q.owners {
		r, err := q.ask(o)
		if err != nil {
			q.ask, q.why, q.room = nil, err, Unlimited()
			return q.room, err
		}
		q.room = q.room.Within(r)
	}
	q.until = time.Now().Add(q.room.lasts())
	return q.room, nil
}

// lasts is how long the fastest job needs to nearly use up the room.
func (r Room) lasts() time.Duration {
	const bytesASecond, filesASecond, near = 8 << 30, 100_000, 1
	seconds := min(r.Bytes.Free/bytesASecond, r.Files.Free/filesASecond) - near
	return time.Duration(max(0, min(seconds, int64(rest/time.Second)))) * time.Second
}

func askKernel(dir int, o owner) (Room, error) {
	q, err := kernel.QuotaOf(dir, o.kind, o.id)
	switch {
	case errors.Is(err, unix.ESRCH), errors.Is(err, unix.ENOENT): // quotas are off; XFS does not know the owner
		return Unlimited(), nil
	case o.kind == group && (errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL)): // not ours, or no such kind
		return Unlimited(), nil
	case err != nil:
		return Room{}, fmt.Errorf("the kernel does not tell (%w)", err)
	}
	n := func(u uint64) int64 { return int64(min(u, math.MaxInt64>>12)) } //nolint:gosec // bounded
	due := func(u uint64) time.Duration { return time.Until(time.Unix(n(u), 0)) }
	return Room{
		Bytes: limitOf(n(q.BlocksHard)<<10, n(q.BlocksSoft)<<10, n(q.Bytes), due(q.BlocksDue)),
		Files: limitOf(n(q.FilesHard), n(q.FilesSoft), n(q.Files), due(q.FilesDue)),
	}, nil
}
