package procfs

import (
	"path"
	"slices"
	"strings"
)

// MountTable is the mounts of one namespace. Its methods access no file system. Their paths are absolute
// and contain no symbolic links.
type MountTable []Mount

// ByID returns a mount, or nil.
func (t MountTable) ByID(id int) *Mount {
	if i := slices.IndexFunc(t, func(m Mount) bool { return m.ID == id }); i >= 0 {
		return &t[i]
	}
	return nil
}

// At returns the mount to which a path leads; nil if the root directory is no mount point.
func (t MountTable) At(name string) (at *Mount) {
	for i := range t {
		if m := &t[i]; m.Point == "/" && (m.Parent == m.ID || t.ByID(m.Parent) == nil) {
			at = m
			break
		}
	}
	for next := at; next != nil; {
		at, next = next, nil
		for i := range t {
			m := &t[i]
			if m.Parent == at.ID && m != at && within(name, m.Point) && (next == nil || len(m.Point) <= len(next.Point)) {
				next = m
			}
		}
	}
	return at
}

// Shows reports whether the path here leads to the file that has the path name on mount m of any namespace.
func (t MountTable) Shows(here string, m *Mount, name string) bool {
	at := t.At(here)
	return at != nil && at.sameDevice(m) && at.pathOnDevice(here) == m.pathOnDevice(name)
}

// Locate returns the path in t of the file that has the path name on mount m of any namespace; "" if it has
// none. It prefers the same path, and then the mount that is closest to the file.
func (t MountTable) Locate(m *Mount, name string) (found string) {
	if t.Shows(name, m, name) {
		return name
	}
	file, longest := m.pathOnDevice(name), 0
	for i := range t {
		c := &t[i]
		if !c.sameDevice(m) || !within(file, c.Root) || len(c.Root) <= longest {
			continue
		}
		if here := path.Join(c.Point, file[len(c.Root):]); t.At(here) == c && (!m.deleted() || c.deleted()) {
			found, longest = here, len(c.Root)
		}
	}
	return found
}

// HasOption reports whether the mount has an option such as "ro".
func (m *Mount) HasOption(name string) bool {
	return slices.Contains(strings.Split(m.Options, ","), name)
}

func (m *Mount) sameDevice(o *Mount) bool { return m.Major == o.Major && m.Minor == o.Minor }

// deleted reports whether the source of a bind mount has been removed.
func (m *Mount) deleted() bool { return strings.HasSuffix(m.Root, "//deleted") }

func (m *Mount) pathOnDevice(name string) string {
	if name == m.Point {
		return m.Root
	}
	return path.Join(m.Root, strings.TrimPrefix(name, m.Point))
}

func within(name, dir string) bool {
	rest, ok := strings.CutPrefix(name, dir)
	return ok && (dir == "/" || rest == "" || rest[0] == '/')
}
