package unmapped

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Version identifies a file until its contents or attributes change.
type Version struct {
	Dev, Ino uint64
	Ctime    unix.Timespec
}

const (
	// mostRemembered bounds a remembered.
	mostRemembered = 4096
	// settled is the age of a ctime, in seconds, from which another change would show in it on any file system.
	settled = 3
)

// remembered keeps something about versions of files. The zero value is ready, and safe for concurrent use.
type remembered[T any] struct {
	mu  sync.Mutex
	all map[Version]T
}

// get calls find, which may wait for a file server, unless the value is known.
func (r *remembered[T]) get(v Version, find func() T) T {
	r.mu.Lock()
	value, known := r.all[v]
	r.mu.Unlock()
	if known {
		return value
	}
	if time.Now().Unix()-v.Ctime.Sec < settled {
		return find()
	}
	value = find()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all == nil || len(r.all) >= mostRemembered {
		r.all = map[Version]T{}
	}
	r.all[v] = value
	return value
}

// Owners saves requests for files that are looked at again: tar does so three times, and every program reads its locale.
type Owners struct{ known remembered[[2]uint32] }

// Of is Owner for a version of a file.
func (o *Owners) Of(v Version, path string, uid, gid uint32) (realUID, realGID uint32) {
	ids := o.known.get(v, func() (ids [2]uint32) {
		ids[0], ids[1] = Owner(path, uid, gid)
		return ids
	})
	return ids[0], ids[1]
}
