package identity

import (
	"cmp"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/fileid"
)

// MayChange reports whether a restart of m on this node may need a table even without a journal. It is asked before
// the processes exist, so it looks for their files in the tree root; one that it cannot find counts as changed.
func MayChange(root string, m *image.Manifest) bool {
	if m.Identities == nil || m.Identities.Table != nil {
		return true
	}
	paths := map[string]string{}
	for i := range m.Processes {
		p := &m.Processes[i]
		paths[cwdLinkOf(p)] = p.Cwd
		for _, fd := range p.FDs {
			paths[linkOf(p, fd)] = m.Descriptions[fd.Desc-1].Path
		}
	}
	return slices.ContainsFunc(m.Identities.Files, func(f fileid.File) bool {
		var st unix.Stat_t
		switch {
		case f.Auxiliary:
			return false
		case f.Place != nil: // a restart leaves a scratch file alone that is as it was
			return unix.Lstat(root+string(f.Place), &st) != nil || describe(&st).Status != f.Status
		}
		return f.Stored || unix.Stat(root+cmp.Or(paths[f.Link], string(f.Mapped)), &st) != nil || describe(&st).ID != f.ID
	})
}
