package journal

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

	"github.com/lampause/lampause/internal/fileid"
	"github.com/lampause/lampause/job"
)

// rewrites is a file in the journal of an epoch. It lists the inode numbers and change times that playbacks have
// changed since the epoch. One node plays the journal back, and all read that file.
const rewrites = "rewrites"

// readRewrites returns the list in the journal of an epoch, which is the directory dir.
func readRewrites(dir string) (log []fileid.Rewrite, err error) {
	name := path.Join(dir, rewrites)
	askAgain(unix.AT_FDCWD, name)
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
func appendRewrites(d disk, dir string, more []fileid.Rewrite) error {
	if len(more) == 0 {
		return nil
	}
	log, err := readRewrites(dir)
	if err != nil {
		return err
	}
	text, err := json.Marshal(append(log, more...))
	if err != nil {
		return err
	}
	name := path.Join(dir, rewrites)
	f, err := d.create(unix.AT_FDCWD, name+".new", unix.O_TRUNC)
	if err != nil {
		return err
	}
	if err := errors.Join(d.write(f, text, 0), f.Close()); err != nil {
		return err
	}
	return d.rename(unix.AT_FDCWD, name+".new", unix.AT_FDCWD, name, 0)
}

// passRewrites adds the list of an epoch, whose journal is about to be removed, to that of the epoch before.
func passRewrites(d disk, place int, from, to job.Epoch) error {
	log, err := readRewrites(in(place, epochName(from)))
	if err != nil {
		return err
	}
	return appendRewrites(d, in(place, epochName(to)), log)
}

// recordRewrites compares the restored files with their records. It comes last, as each name that a file gets changes
// its ctime.
func (p *player) recordRewrites() error {
	replaces := map[fileID]fileID{}
	for old, now := range p.index.again {
		replaces[now] = old
	}
	var log []fileid.Rewrite
	for _, id := range slices.Sorted(maps.Keys(p.restored)) {
		a, first := p.index.inodes[id], id
		for replaces[first] != "" {
			first = replaces[first]
		}
		f, err := p.e.v.at(unix.AT_FDCWD).stat(p.restored[id], unix.AT_STATX_FORCE_SYNC)
		if err != nil && !leadsNowhere(err) {
			return fmt.Errorf("%s: %w", p.restored[id], err)
		}
		if a.ino == 0 || f.id != id {
			continue
		}
		r := fileid.Rewrite{WasHandle: string(first), NowHandle: string(id)}
		r.Was = fileid.Status{ID: fileid.ID{Ino: a.ino}, Ctime: a.ctime, Mtime: a.mtime.Nano()}
		r.Now = fileid.Status{ID: fileid.ID{Ino: f.st.Ino}, Ctime: f.ctime(), Mtime: f.stamp().Mtime}
		if r.Was.Mtime != r.Now.Mtime { // it is not as at the epoch
			r.Was.Ctime = 0
		}
		if first != id || r.Visible() {
			log = append(log, r)
		}
	}
	return appendRewrites(p.disk, in(p.e.dir.fd, ""), log)
}
