package quota

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// findMax is how long OfDir waits for an NFS server. One that is behind a firewall would cost a second.
const findMax = 200 * time.Millisecond

// OfDir returns the quotas of the owner and the group of a directory, ready for Left. dir stays the caller's.
func OfDir(dir int) *Quota {
	var st unix.Stat_t
	if unix.Fstat(dir, &st) != nil {
		return &Quota{room: Unlimited()}
	}
	if filesys.KindOf(dir) != filesys.NFS {
		q := New(dir, Mount{}, st.Uid, st.Gid)
		q.Find()
		return q
	}
	// The server does not know the ids of our user namespace. Without the maps they stay as they are.
	uids, _ := procfs.UIDMap(procfs.Self)
	gids, _ := procfs.GIDMap(procfs.Self)
	q := New(dir, mountOf(st.Dev), uint32(uids.Outside(int(st.Uid))), uint32(gids.Outside(int(st.Gid)))) //nolint:gosec // ids
	found := make(chan struct{})
	go func() { // ends with the server's timeout
		defer close(found)
		q.Find()
	}()
	select {
	case <-found:
	case <-time.After(findMax):
	}
	return q
}

// mountOf returns a mount of a device; the zero Mount if none is listed.
func mountOf(dev uint64) Mount {
	all, _ := procfs.Mounts(procfs.Self)
	for i := range all {
		if m := &all[i]; m.Major == uint64(unix.Major(dev)) && m.Minor == uint64(unix.Minor(dev)) {
			return Mount{Kind: m.Type, Source: m.Source, Options: m.SuperOptions}
		}
	}
	return Mount{}
}
