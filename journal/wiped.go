package journal

import (
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Sites wipe a node's scratch space between jobs. That is no loss for the files that the job has created there, as its
// images hold them, too.

// lostTrees attaches the followed trees, and returns those that cannot go back to an epoch because their journal is gone.
// The caller has called StandStill.
func lostTrees(j *Journal, to job.Epoch) (lost, wiped []record.FollowedTree) {
	for _, t := range j.AttachTrees() {
		inTree := func(name string) bool { return vfs.Below(name, t.Root) }
		restored := to == 0 || slices.ContainsFunc(slices.Collect(maps.Keys(playback.ImagedSince(j.Stores, j.onConflict, to))), inTree)
		if restored && isWiped(t.Root) {
			wiped = append(wiped, t)
		} else {
			lost = append(lost, t)
		}
	}
	return lost, wiped
}

// isWiped reports whether a directory has nothing of the user's.
func isWiped(dir string) bool {
	entries, err := vfs.List(unix.AT_FDCWD, dir)
	return vfs.Absent(err) || err == nil && !slices.ContainsFunc(entries, func(name string) bool {
		var st unix.Stat_t
		return unix.Lstat(path.Join(dir, name), &st) != nil || int(st.Uid) == os.Geteuid()
	})
}
