package journal

import (
	"cmp"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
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
func findAliases(j *Journal) (all []alias) {
	mounts, _ := procfs.Mounts(procfs.Self) // without /proc nothing is recorded
	for _, v := range j.volumes {
		own := slices.IndexFunc(mounts, func(m procfs.Mount) bool { return m.ID == v.store.mount })
		if own < 0 || v.store.logOnly {
			continue
		}
		for _, dir := range v.store.dirs() {
			for i := range mounts {
				if a, ok := aliasOf(dir, &mounts[own], &mounts[i]); ok {
					all = append(all, a)
					v.store.aliases.Store(a.mount, true)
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
	if m.Major != own.Major || m.Minor != own.Minor || !below(dir, own.Point) {
		return alias{}, false
	}
	switch tree := rebase(dir, own.Point, own.Root); {
	case below(tree, m.Root):
		return alias{m.ID, rebase(tree, m.Root, m.Point), dir, tree}, true
	case below(m.Root, tree):
		return alias{m.ID, m.Point, rebase(m.Root, tree, dir), tree}, true
	}
	return alias{}, false
}

// rebase replaces the directory from at the beginning of a path.
func rebase(name, from, to string) string { return path.Join(to, name[len(from):]) }

// unalias opens a directory by the path that its journal uses, if that is in another mount. The caller holds j.mu.
func unalias(j *Journal, d folder) (folder, bool) {
	i := slices.IndexFunc(j.trees.aliases, func(a alias) bool { return a.mount == d.mount && below(d.path, a.from) })
	if i < 0 || j.trees.aliases[i].from == j.trees.aliases[i].to {
		return d, false
	}
	covered, err := openFolder(unix.AT_FDCWD, rebase(d.path, j.trees.aliases[i].from, j.trees.aliases[i].to))
	if err != nil || covered.id != d.id { // a mount hides it
		covered.close()
		return d, false
	}
	return covered, true
}
