package playback

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// rewrites is a file in the journal of an epoch. It lists the inode numbers and change times that playbacks have
// changed since the epoch. One node plays the journal back, and all read that file.
const rewrites = "rewrites"

// ReadRewrites returns the list in the journal of an epoch, which is the directory dir.
func ReadRewrites(dir string) (log []fileid.Rewrite, err error) {
	name := path.Join(dir, rewrites)
	vfs.AskAgain(unix.AT_FDCWD, name)
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &log)
	}
	return log, err
}

// appendRewrites adds to the list in the journal dir, in one step.
func appendRewrites(d vfs.Disk, dir string, more []fileid.Rewrite) error {
	if len(more) == 0 {
		return nil
	}
	log, err := ReadRewrites(dir)
	if err != nil {
		return err
	}
	text, err := json.Marshal(append(log, more...))
	if err != nil {
		return err
	}
	name := path.Join(dir, rewrites)
	f, err := d.Create(unix.AT_FDCWD, name+".new", unix.O_TRUNC)
	if err != nil {
		return err
	}
	if err := errors.Join(d.Write(f, text, 0), f.Close()); err != nil {
		return err
	}
	return d.Rename(unix.AT_FDCWD, name+".new", unix.AT_FDCWD, name, 0)
}

// passRewrites adds the list of an epoch, whose journal is about to be removed, to that of the epoch before.
func passRewrites(d vfs.Disk, place int, from, to job.Epoch) error {
	log, err := ReadRewrites(vfs.PathIn(place, store.EpochName(from)))
	if err != nil {
		return err
	}
	return appendRewrites(d, vfs.PathIn(place, store.EpochName(to)), log)
}

// RecordCtimes is journal.KeepCtimes for one volume. A playback passes the list of the newest epoch on to its target.
func RecordCtimes(v *store.Volume, before map[string]int64) error {
	epochs, err := v.Epochs()
	place, failed := v.Place.Stat("", 0)
	if err = errors.Join(err, failed); err != nil || len(epochs) == 0 {
		return err
	}
	var log []fileid.Rewrite
	for _, name := range slices.Sorted(maps.Keys(before)) {
		f, err := v.At(unix.AT_FDCWD).Stat(name, unix.AT_STATX_FORCE_SYNC)
		if err != nil || f.Stat.Dev_major != place.Stat.Dev_major || f.Stat.Dev_minor != place.Stat.Dev_minor {
			continue
		}
		r := fileid.Rewrite{Change: fileid.Change{Was: statusOf(&f), Now: statusOf(&f)}, WasHandle: string(f.ID), NowHandle: string(f.ID)}
		r.Was.Ctime = before[name]
		log = append(log, r)
	}
	return appendRewrites(v.Disk, vfs.PathIn(v.Place.FD, store.EpochName(slices.Max(epochs))), log)
}

func statusOf(f *vfs.File) fileid.Status {
	return fileid.Status{ID: fileid.ID{Ino: f.Stat.Ino}, Ctime: f.Ctime(), Mtime: f.Stamp().Mtime}
}

// recordRewrites compares the restored files with their records. It comes last, as each name that a file gets changes
// its ctime.
func (p *player) recordRewrites() error {
	replaces := map[vfs.ID]vfs.ID{}
	for old, now := range p.index.Again {
		replaces[now] = old
	}
	var log []fileid.Rewrite
	for _, id := range slices.Sorted(maps.Keys(p.restored)) {
		a, first := p.index.Inodes[id], id
		for replaces[first] != "" {
			first = replaces[first]
		}
		f, err := p.e.Volume.At(unix.AT_FDCWD).Stat(p.restored[id], unix.AT_STATX_FORCE_SYNC)
		if err != nil && !vfs.LeadsNowhere(err) {
			return fmt.Errorf("%s: %w", p.restored[id], err)
		}
		if a.Ino == 0 || f.ID != id {
			continue
		}
		r := fileid.Rewrite{WasHandle: string(first), NowHandle: string(id)}
		r.Was = fileid.Status{ID: fileid.ID{Ino: a.Ino}, Ctime: a.Ctime, Mtime: a.Mtime.Nano()}
		r.Now = statusOf(&f)
		if r.Was.Mtime != r.Now.Mtime { // it is not as at the epoch
			r.Was.Ctime = 0
		}
		if first != id || r.Visible() {
			log = append(log, r)
		}
	}
	return appendRewrites(p.disk, vfs.PathIn(p.e.Dir.FD, ""), log)
}
