package store

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// PlacePrefix begins the name of every directory that holds journals.
const PlacePrefix = ".lampause-"

const readme = `lampause keeps in this directory how files of a running job were at its last checkpoints,
so that they go back with the job when a node dies. It is removed when the job ends.
If no such job runs, and none is to be restarted, you may delete it.
But files in "left" are yours: they could not be put back, and are nowhere else.
`

// Joins reports whether a further covered directory has its journal here: an earlier process has chosen so, or its files
// can be moved here.
func (v *Volume) Joins(r vfs.Dir) bool {
	if v.Mount != r.Mount {
		return false
	}
	if _, err := vfs.ReadLink(v.Place.FD, RootPrefix+string(r.ID)); err == nil || v.LogOnly {
		return true
	}
	return Movable(r, v.Place)
}

// Settle finds the place that another node made, or makes it: beside the first directory, so that
// programs can remove the directory, or else inside it. The place is none of the other volumes in all.
func (v *Volume) Settle(all Volumes) error {
	if len(v.Roots) == 0 {
		return v.settleAt(unix.AT_FDCWD, v.Place.Path, true)
	}
	name := PlacePrefix + v.Key
	beside, err := vfs.OpenDir(unix.AT_FDCWD, path.Dir(v.Roots[0].Path))
	if err != nil { // that was renamed, too
		beside, err = vfs.OpenDir(v.Roots[0].FD, "..")
	}
	if err != nil {
		return err
	}
	defer beside.Close()
	parents := []vfs.Dir{beside, v.Roots[0]}
	taken := func(o *Volume) bool { return o != v && o.Place.Path == path.Join(beside.Path, name) }
	if beside.Mount != v.Mount || beside.ID == v.Roots[0].ID || slices.ContainsFunc(all, taken) {
		parents = parents[1:]
	}
	for _, p := range slices.Backward(parents) {
		if err = v.settleAt(p.FD, name, false); !vfs.Absent(err) && !errors.Is(err, unix.EACCES) {
			return err
		}
	}
	for _, p := range parents {
		if !v.Found && Movable(v.Roots[0], p) {
			if err = v.settleAt(p.FD, name, true); v.Place.FD >= 0 {
				return err
			}
		}
	}
	return err
}

func (v *Volume) settleAt(dir int, name string, make bool) (err error) {
	v.Place.FD = -1
	if make {
		if err := v.Disk.Mkdir(dir, name); err != nil {
			return err
		}
	}
	if v.Place, err = vfs.OpenDir(dir, name); err != nil {
		return err
	}
	return v.Furnish()
}

// Furnish fills a place with what it lacks, and opens that.
func (v *Volume) Furnish() (err error) {
	if err := v.markVersion(); err != nil {
		return err
	}
	v.Remote = vfs.IsRemote(v.Place)
	for _, sub := range []string{"trash", Gone, peers} {
		if err := v.Disk.Mkdir(v.Place.FD, sub); err != nil && (sub != peers || !vfs.IsFull(err)) {
			return err
		}
	}
	v.Peers.Close()
	v.Peers, _ = vfs.OpenDir(v.Place.FD, peers) // without it nodes do not wait for each other
	if err := v.chooseIDs(); err != nil {
		return err
	}
	if v.Place.IDs = v.IDs; v.IDs != nil {
		v.Place.ID, _, _ = v.Place.Identify("") // it is open
	}
	text, err := v.Disk.Create(v.Place.FD, "README", 0)
	if err != nil {
		return err
	}
	_, err = text.WriteString(readme)
	if err = errors.Join(err, text.Close()); vfs.IsFull(err) { // a restart must find the journal on a full disk
		err = nil
	}
	if err = errors.Join(err, v.openCounter()); err != nil {
		return err
	}
	return v.Disk.Touch(v.Place.FD, Playing)
}

// RootPrefix is the prefix of the links from a place to the directories that it covers.
const RootPrefix = "root-"

// PublishRoot tells other jobs that a directory is covered.
func (v *Volume) PublishRoot(dir, id string) error {
	if err := v.Disk.Symlink(dir, v.Place.FD, RootPrefix+id); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// AlsoCovers reports whether a journal that somebody has open covers a directory, or some of it.
func AlsoCovers(place, dir string) bool {
	all, _ := os.ReadDir(place)
	covers := slices.ContainsFunc(all, func(d os.DirEntry) bool {
		to, err := os.Readlink(path.Join(place, d.Name()))
		return err == nil && strings.HasPrefix(d.Name(), RootPrefix) && (vfs.Below(to, dir) || vfs.Below(dir, to))
	})
	if !covers {
		return false
	}
	count, err := os.Open(path.Join(place, Counter))
	if err != nil {
		return false
	}
	defer func() { _ = count.Close() }()
	return IsOpen(count)
}
