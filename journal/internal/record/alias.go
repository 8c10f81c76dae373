package record

import (
	"cmp"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A bind mount gives a directory a second path. Its changes must go into one journal whichever path a call uses: that of
// the innermost covered tree, as no tree is followed inside another.

// alias is a way to a covered tree, or to a part of it.
type alias struct {
	mount    int
	from, to string // the path in that mount, and the one that the journal uses
	tree     string // the root of the tree within its file system
}

// findAliases returns the ways to all covered trees, innermost first, or nil if each has only its own. The caller has j.mu
// for writing.
func findAliases(j *Recorder) (all []alias) {
	mounts, _ := procfs.Mounts(procfs.Self) // without /proc nothing is recorded
	for _, v := range j.Volumes {
		own := slices.IndexFunc(mounts, func(m procfs.Mount) bool { return m.ID == v.Store.Mount })
		if own < 0 || v.Store.LogOnly {
			continue
		}
		for _, dir := range v.Store.Dirs() {
			for i := range mounts {
				if a, ok := aliasOf(dir, &mounts[own], &mounts[i]); ok {
					all = append(all, a)
					v.Store.Aliases.Store(a.mount, true)
				}
			}
		}
	}
	if !slices.ContainsFunc(all, func(a alias) bool { return a.from != a.to }) {
		return nil
	}
	slices.SortFunc(all, func(a, b alias) int { return cmp.Or(cmp.Compare(len(b.tree), len(a.tree)), cmp.Compare(a.to, b.to)) })
	return all
}

// aliasOf returns how a mount shows a directory of the mount own.
func aliasOf(dir string, own, m *procfs.Mount) (alias, bool) {
	if m.Major != own.Major || m.Minor != own.Minor || !vfs.Below(dir, own.Point) {
		return alias{}, false
	}
	switch tree := rebase(dir, own.Point, own.Root); {
	case vfs.Below(tree, m.Root):
		return alias{m.ID, rebase(tree, m.Root, m.Point), dir, tree}, true
	case vfs.Below(m.Root, tree):
		return alias{m.ID, m.Point, rebase(m.Root, tree, dir), tree}, true
	}
	return alias{}, false
}

// rebase replaces the directory from at the beginning of a path.
func rebase(name, from, to string) string { return path.Join(to, name[len(from):]) }

// unalias opens a directory by the path that its journal uses, if that is in another mount. The caller holds j.mu.
func unalias(j *Recorder, d vfs.Dir) (vfs.Dir, bool) {
	i := slices.IndexFunc(j.trees.aliases, func(a alias) bool { return a.mount == d.Mount && vfs.Below(d.Path, a.from) })
	if i < 0 || j.trees.aliases[i].from == j.trees.aliases[i].to {
		return d, false
	}
	covered, err := vfs.OpenDir(unix.AT_FDCWD, rebase(d.Path, j.trees.aliases[i].from, j.trees.aliases[i].to))
	if err != nil || covered.ID != d.ID { // a mount hides it
		covered.Close()
		return d, false
	}
	return covered, true
}
