package journal

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// placePrefix begins the name of every directory that holds journals.
const placePrefix = ".lampause-"

const readme = `lampause keeps in this directory how files of a running job were at its last checkpoints,
so that they go back with the job when a node dies. It is removed when the job ends.
If no such job runs, and none is to be restarted, you may delete it.
But files in "left" are yours: they could not be put back, and are nowhere else.
`

// joins reports whether a further covered directory has its journal here: an earlier process has chosen so, or its files
// can be moved here.
func (v *diskVolume) joins(r folder) bool {
	if v.mount != r.mount {
		return false
	}
	if _, err := readLink(v.place.fd, root+string(r.id)); err == nil || v.logOnly {
		return true
	}
	return movable(r, v.place)
}

// settle finds the place that another node made, or makes it: beside the first directory, so that
// programs can remove the directory, or else inside it. The place is none of the other volumes in all.
func (v *diskVolume) settle(all diskVolumes) error {
	if len(v.roots) == 0 {
		return v.settleAt(unix.AT_FDCWD, v.place.path, true)
	}
	name := placePrefix + v.key
	beside, err := openFolder(unix.AT_FDCWD, path.Dir(v.roots[0].path))
	if err != nil { // that was renamed, too
		beside, err = openFolder(v.roots[0].fd, "..")
	}
	if err != nil {
		return err
	}
	defer beside.close()
	parents := []folder{beside, v.roots[0]}
	taken := func(o *diskVolume) bool { return o != v && o.place.path == path.Join(beside.path, name) }
	if beside.mount != v.mount || beside.id == v.roots[0].id || slices.ContainsFunc(all, taken) {
		parents = parents[1:]
	}
	for _, p := range slices.Backward(parents) {
		if err = v.settleAt(p.fd, name, false); !absent(err) && !errors.Is(err, unix.EACCES) {
			return err
		}
	}
	for _, p := range parents {
		if !v.found && movable(v.roots[0], p) {
			if err = v.settleAt(p.fd, name, true); v.place.fd >= 0 {
				return err
			}
		}
	}
	return err
}

func (v *diskVolume) settleAt(dir int, name string, make bool) (err error) {
	v.place.fd = -1
	if make {
		if err := v.disk.mkdir(dir, name); err != nil {
			return err
		}
	}
	if v.place, err = openFolder(dir, name); err != nil {
		return err
	}
	return v.furnish()
}

// furnish fills a place with what it lacks, and opens that.
func (v *diskVolume) furnish() (err error) {
	if err := v.markVersion(); err != nil {
		return err
	}
	v.remote = isRemote(v.place)
	for _, sub := range []string{"trash", gone, peers} {
		if err := v.disk.mkdir(v.place.fd, sub); err != nil && (sub != peers || !isFull(err)) {
			return err
		}
	}
	v.peers.close()
	v.peers, _ = openFolder(v.place.fd, peers) // without it nodes do not wait for each other
	if err := v.chooseIDs(); err != nil {
		return err
	}
	if v.place.ids = v.ids; v.ids != nil {
		v.place.id, _, _ = v.place.identify("") // it is open
	}
	text, err := v.disk.create(v.place.fd, "README", 0)
	if err != nil {
		return err
	}
	_, err = text.WriteString(readme)
	if err = errors.Join(err, text.Close()); isFull(err) { // a restart must find the journal on a full disk
		err = nil
	}
	if err = errors.Join(err, v.openCounter()); err != nil {
		return err
	}
	return v.disk.touch(v.place.fd, playing)
}

// root is the prefix of the links from a place to the directories that it covers.
const root = "root-"

// publishRoot tells other jobs that a directory is covered.
func (v *diskVolume) publishRoot(dir, id string) error {
	if err := v.disk.symlink(dir, v.place.fd, root+id); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// alsoCovers reports whether a journal that somebody has open covers a directory, or some of it.
func alsoCovers(place, dir string) bool {
	all, _ := os.ReadDir(place)
	covers := slices.ContainsFunc(all, func(d os.DirEntry) bool {
		to, err := os.Readlink(path.Join(place, d.Name()))
		return err == nil && strings.HasPrefix(d.Name(), root) && (below(to, dir) || below(dir, to))
	})
	if !covers {
		return false
	}
	count, err := os.Open(path.Join(place, counter))
	if err != nil {
		return false
	}
	defer func() { _ = count.Close() }()
	return isOpen(count)
}
