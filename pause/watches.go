package pause

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
)

// checkEvents refuses an inotify instance with unread events, because they cannot be put back. It runs
// before we open files, which may generate events for the program.
func (t *fileTable) checkEvents(d *description, obs *tree.Obstacles) error {
	unread := 0
	err := t.withDup(d, func(fd int) (err error) {
		unread, err = unix.IoctlGetInt(fd, unix.TIOCINQ)
		return err
	})
	if err != nil {
		return fmt.Errorf("events of inotify: %w", err)
	}
	if o := d.holders[0]; unread > 0 {
		obs.AddRetry(o.p, "descriptor %d (%s): the program has not read all events of the files that it watches", o.num, o.link)
	}
	return nil
}

// captureInotify notes the watches, and where their files are, which the kernel does not report.
func (t *fileTable) captureInotify(d *description, o *openFile, obs *tree.Obstacles) error {
	if t.watched == nil {
		if err := t.findWatched(); err != nil {
			obs.Add(o.p, "descriptor %d (%s): its files were not found: %v", o.num, o.link, err)
			return nil
		}
	}
	for _, w := range o.info.Watches {
		at, ok := t.watched[w.File]
		if !ok {
			obs.Add(o.p, "descriptor %d (%s): the file of watch %d (inode %d) was not found: let the program have it or a directory above it open, or take the checkpoint as root",
				o.num, o.link, w.WD, w.File.Ino)
			continue
		}
		d.Watches = append(d.Watches, image.Watch{WD: w.WD, Mask: w.Mask, Path: at.path, Desc: at.desc, Size: at.is.Size, MtimeNS: at.is.Mtim.Nano()})
	}
	slices.SortFunc(d.Watches, func(a, b image.Watch) int { return cmp.Compare(a.WD, b.WD) })
	return nil
}

// findWatched finds the files of all watches.
func (t *fileTable) findWatched() error {
	x := &watchFinder{sys: t.sys, root: t.cfg.tree(t.procs[0]), left: map[proc.WatchedFile]bool{}, found: map[proc.WatchedFile]watchedAt{}}
	x.names = slices.Clone(t.known)
	t.watched = x.found
	for _, d := range t.descs {
		for _, w := range d.holders[0].info.Watches {
			if at, ok := t.sought.again(w.File, x.root); ok {
				x.found[w.File] = at
			} else {
				x.left[w.File] = true
			}
		}
	}
	var open []watchedAt
	for _, d := range t.descs {
		if o := d.holders[0]; d.Kind == image.FDFile {
			path := o.link
			if o.stat.Nlink == 0 {
				path = strings.TrimSuffix(path, deleted)
			}
			open = append(open, watchedAt{path: path, desc: d.num, link: o.path()})
			x.names = append(x.names, path)
		}
	}
	if err := x.find(open, t.procs, t.sought.missed); err != nil {
		return err
	}
	for file, at := range x.found {
		if at.look() != nil { // it is being moved: treat it as not found
			delete(x.found, file)
			continue
		}
		x.found[file] = at
	}
	t.sought.at, t.sought.missed = x.found, x.left
	return nil
}

// sought caches the result of the last search for watched files, even from a refused checkpoint, so
// that the same search does not delay a job every time.
type sought struct {
	at     map[proc.WatchedFile]watchedAt
	missed map[proc.WatchedFile]bool
}

// again returns the previous location of a watched file if it is still there. The file has existed all
// along, so no other file can have had its device and inode numbers.
func (s *sought) again(file proc.WatchedFile, root string) (watchedAt, bool) {
	was, ok := s.at[file]
	if !ok || was.desc != 0 {
		return was, false
	}
	now := watchedAt{path: was.path, link: root + was.path}
	return now, now.look() == nil && now.is.Dev == was.is.Dev && now.is.Ino == was.is.Ino
}

// watchedBefore returns the files that the processes watched at the committed epoch.
func (p *Pod) watchedBefore() []string {
	var out []string
	if p.committed != nil {
		for i := range p.committed.descs {
			for _, w := range p.committed.descs[i].Watches {
				out = append(out, w.Path)
			}
		}
	}
	return out
}

// checkWatches finds watched files that a rollback would not find again.
func (rb *podRollback) checkWatches(obs *tree.Obstacles) error {
	root := rb.snap.root(rb.group)
	for i := range rb.snap.descs {
		for _, w := range rb.snap.descs[i].Watches {
			if w.Desc != 0 || rb.willBeBack(w.Path) {
				continue // checked like other open files
			}
			fd, err := image.OpenPath(root, w.Path, unix.O_PATH|unix.O_NOFOLLOW, 0)
			if isGone(err) {
				obs.List = append(obs.List, fmt.Sprintf("file %s, which the program watches, was deleted since the epoch", w.Path))
				continue
			}
			if err == nil {
				err = unix.Close(fd)
			}
			if err != nil {
				return fmt.Errorf("watched file %s: %w", w.Path, err)
			}
		}
	}
	return nil
}

var errHidden = errors.New("the kernel does not tell whether a watch is to end after one event: that takes Linux 5.19")
