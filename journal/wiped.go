package journal

import (
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Sites wipe a node's scratch space between jobs. That is no loss for the files that the job has created there, as its
// images hold them, too.

// listImaged follows the beginning of an epoch.
func listImaged(j *Journal, n job.Epoch, writers []Writer) {
	var trees []string
	for _, v := range j.volumes {
		trees = append(trees, v.store.Followed...)
	}
	if len(trees) == 0 {
		return
	}
	var stored []string
	if j.outside.Scratch != nil {
		stored = j.outside.Scratch.List()
	}
	for _, w := range writers { // if the image lacks one of these, the engine refuses the restart
		if name := w.path(); job.Within(name, []string{"/tmp", "/var/tmp", os.TempDir()}) {
			stored = append(stored, name)
		}
	}
	j.stores.WritePaths(n, store.ImagedPrefix, slices.DeleteFunc(stored, func(name string) bool { return !job.Within(name, trees) || j.stores.Concerns(name) }))
}

// lostTrees attaches the followed trees, and returns those that cannot go back to an epoch because their journal is gone.
// The caller has j.mu for writing.
func lostTrees(j *Journal, to job.Epoch) (lost, wiped []followedTree) {
	for _, t := range j.trees.attach() {
		inTree := func(name string) bool { return vfs.Below(name, t.root) }
		restored := to == 0 || slices.ContainsFunc(slices.Collect(maps.Keys(playback.ImagedSince(j.stores, j.onConflict, to))), inTree)
		if restored && isWiped(t.root) {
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
