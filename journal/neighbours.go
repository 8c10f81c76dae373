package journal

import (
	"math"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// Jobs on different machines may append to one file while each has it open. No event tells one about
// the other, so they look into each other's journals, which are side by side.

// appended is a file that this node has opened with O_APPEND.
type appended struct {
	path string
	end  int64 // beyond this length it has not written
}

func (v *volume) appending(id fileID, path string) {
	const most = 64 // each costs a look-up in every other job's journal
	if v.appended == nil {
		v.appended = map[fileID]appended{}
	}
	if _, known := v.appended[id]; known || len(v.appended) < most {
		v.appended[id] = appended{path, math.MaxInt64}
	}
}

func (v *volume) appendedUpTo(id fileID, end int64) {
	if a, ok := v.appended[id]; ok {
		v.appended[id] = appended{a.path, end}
	}
}

// neighbours lists the journals of epochs that other running jobs keep of this volume's directories.
func (v *volume) neighbours() (journals []string) {
	parent := path.Dir(v.place.path)
	all, _ := os.ReadDir(parent) // what cannot be read gives no evidence
	for _, d := range all {
		place := path.Join(parent, d.Name())
		if !strings.HasPrefix(d.Name(), PlacePrefix) || place == v.place.path || len(v.roots) == 0 || !alsoCovers(place, v.roots[0].path) {
			continue
		}
		if checkVersionLink(unix.AT_FDCWD, place+"/"+versionLink, place) != nil {
			continue
		}
		names, _ := list(unix.AT_FDCWD, place)
		for _, name := range names {
			if _, ok := epochNamed(name); ok {
				journals = append(journals, path.Join(place, name))
			}
		}
	}
	return journals
}

// tellNeighbours marks the files that this node has appended to in the journals of jobs that would cut
// those lines off. It is called before this job's own records of them go.
func (v *volume) tellNeighbours() {
	v.mu.Lock()
	mine := make(map[fileID]appended, len(v.appended))
	for id, a := range v.appended {
		if mine[id] = a; a.end != math.MaxInt64 {
			delete(v.appended, id)
		}
	}
	v.mu.Unlock()
	if len(mine) == 0 {
		return
	}
	for _, journal := range v.neighbours() {
		for id, a := range mine {
			if v.readAccess(unix.AT_FDCWD, journal, id).state == accessNone {
				continue
			}
			text, _ := readLink(unix.AT_FDCWD, path.Join(journal, record(inodes, id)))
			theirs, _ := parseAttributes(text) // none: the file is new to them
			if f, err := v.lookFresh(unix.AT_FDCWD, a.path); err == nil && f.id == id && min(a.end, f.stamp().Size) > theirs.size {
				_ = unix.Symlink(shorten(a.path), path.Join(journal, record(shared, id))) // else they set the lines aside
			}
		}
	}
}

// neighbourWrote reports whether another job may have written to a file beyond a length.
func (v *volume) neighbourWrote(journals []string, id fileID, beyond int64) bool {
	newest := map[string]uint64{} // by place
	for _, journal := range journals {
		n, _ := epochNamed(path.Base(journal))
		newest[path.Dir(journal)] = max(newest[path.Dir(journal)], uint64(n))
	}
	for _, journal := range journals {
		a := v.readAccess(unix.AT_FDCWD, journal, id)
		n, _ := epochNamed(path.Base(journal))
		if a.closed() && a.Size > beyond {
			return true
		}
		if a.state == accessNone || a.closed() || uint64(n) != newest[path.Dir(journal)] {
			continue
		}
		// They have noted a change, or it is a file that they created before this job came to it.
		if _, err := readLink(unix.AT_FDCWD, path.Join(journal, record(inodes, id))); err == nil || beyond > 0 && a.state == accessOpen {
			return true
		}
	}
	return false
}
