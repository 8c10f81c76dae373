package record

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/quota"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// An NFS client believes what it has learnt of names and attributes for up to a minute, unless the
// server calls a file stale. But files that a journal keeps never go stale, and a playback changes
// what programs have just seen. This file makes nodes ask again where their programs would be misled.

// Refresh makes this node see the files as a playback has left them. Every node calls it once Back has
// returned on all of them, and before its programs go on. held lists the directories that they work in
// or have open, from which names are resolved without a look at the top; it is called only if needed.
//
// Expected errors: those of the file system.
func (j *Recorder) Refresh(held func() []string) error {
	defer j.StandStill()()
	for _, v := range j.Volumes {
		if !v.Store.Remote {
			continue
		}
		paths, err := v.toRecheck()
		if err != nil {
			return fmt.Errorf("journal: %s: %w", v.Store.Place.Path, err)
		}
		paths = append(paths, slices.DeleteFunc(held(), func(p string) bool { return !v.Store.Covers(p) })...)
		slices.Sort(paths) // from the top down
		for _, p := range slices.Compact(paths) {
			vfs.AskAgain(unix.AT_FDCWD, p)
			if _, err := vfs.StatFresh(unix.AT_FDCWD, p); err != nil && !vfs.LeadsNowhere(err) {
				return fmt.Errorf("journal: %s: %w", p, err)
			}
		}
	}
	return nil
}

// toRecheck lists the covered directories, and the paths that playbacks have left.
func (v *Volume) toRecheck() (paths []string, err error) {
	for _, r := range v.Store.Roots {
		paths = append(paths, v.Store.Follow(r.Path))
	}
	paths = append(paths, v.Store.Followed...)
	links, err := v.Store.Links(store.RecheckPrefix)
	if err != nil {
		return nil, err
	}
	for _, link := range links {
		p, err := vfs.ReadLink(v.Store.Place.FD, link)
		if err != nil {
			return nil, err
		}
		paths = append(paths, p)
	}
	return paths, nil
}

// CachesNames reports whether this node may take a name for the file that another node has replaced.
// Then opens for reading need Reading.
func (j *Recorder) CachesNames() bool {
	if j.Config.Follow { // the job may yet write to any mount
		all, _ := procfs.Mounts(procfs.Self)
		return slices.ContainsFunc(all, func(m procfs.Mount) bool {
			return strings.HasPrefix(m.SuperOptions, "rw") && cachesNames(quota.Mount{Kind: m.Type, Options: m.SuperOptions})
		})
	}
	return slices.ContainsFunc(j.Volumes, func(v *Volume) bool { return cachesNames(MountOf(v.Store.Mount)) })
}

func cachesNames(m quota.Mount) bool {
	return (m.Kind == "nfs" || m.Kind == "nfs4") && !slices.Contains(strings.Split(m.Options, ","), "lookupcache=none")
}

// Reading asks the server what a name leads to, before a program opens it for reading. Without a
// journal, a file that another node has replaced would be stale, and the kernel would ask by itself.
// With one, the program would read the file that is kept.
func (j *Recorder) Reading(at At) {
	s, err := spotAt(at.Dir, at.Name)
	if err != nil {
		return // the program's call fails, or is looked up anew
	}
	defer s.close()
	j.askAgain(s)
	if _, err := vfs.ReadLink(s.Dir.FD, s.Name); err != nil {
		return
	}
	if fd, err := unix.Openat(at.Dir, at.Name, unix.O_PATH|unix.O_CLOEXEC, 0); err == nil {
		defer unix.Close(fd)
		if target, err := vfs.PathOf(fd); err == nil {
			j.askAgain(&spot{Entry: vfs.Entry{Dir: vfs.Dir{FD: unix.AT_FDCWD, Mount: s.Dir.Mount, Path: path.Dir(target)}, Name: path.Base(target)}})
		}
	}
}

// askAgain is for a name that a journal may cover.
func (j *Recorder) askAgain(s *spot) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if name := s.Path(); slices.ContainsFunc(j.Volumes, func(v *Volume) bool { return v.Store.Remote && v.Store.Covers(name) }) {
		if s.Dir.FD != unix.AT_FDCWD {
			name = s.Name
		}
		vfs.AskAgain(s.Dir.FD, name)
	}
}

// At names a file as the *at calls do: Name is absolute, or relative to the directory Dir.
type At struct {
	Dir  int
	Name string
}
