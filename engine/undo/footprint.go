package undo

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Footprint is what a pod's image says about the directories that the pod saw. A pod that is rebuilt without a
// journal learns from it whether files stayed behind on the disk of a lost node. The zero value says nothing.
type Footprint struct {
	Dirs    []string `json:"dirs"`              // their identities
	Changed bool     `json:"changed,omitempty"` // the job has made a change that their journals record

	Outside []OutsideFile `json:"outside,omitempty"`
}

// Footprint describes the directories at the last Begin.
func (d *Driver) Footprint() Footprint {
	if d.begun == 0 || !d.changed && !d.FromStart {
		return Footprint{Outside: d.outside}
	}
	return Footprint{Dirs: identities(d.Files.Dirs), Changed: d.changed, Outside: d.outside}
}

// Inherit takes the footprint from the image that the pod is rebuilt from. It returns the note that RollBack has
// held back for Target.Rebuilds, and those of InheritOutside.
func (d *Driver) Inherit(before Footprint) []job.Note {
	return append(d.inheritDirs(before), d.InheritOutside(before.Outside)...)
}

func (d *Driver) inheritDirs(before Footprint) []job.Note {
	notes, known := d.held, len(before.Dirs) > 0
	d.held, d.inherited, d.FromStart, d.changed = nil, true, known, before.Changed
	if len(notes) == 0 || !known {
		return notes
	}
	same := slices.ContainsFunc(identities(d.Files.Dirs), func(id string) bool { return slices.Contains(before.Dirs, id) })
	matters := slices.ContainsFunc(d.Files.Dirs, func(dir string) bool { return !job.Exempt(dir, d.Files.Exempt) })
	if notes[0].Kind = job.NoteInfo; matters && (same || before.Changed) {
		notes[0].Kind = job.NoteDirectory
	}
	return notes
}

// identities returns, for each directory that exists, a text that is equal on all nodes that share it.
func identities(dirs []string) (ids []string) {
	for _, dir := range dirs {
		var st unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_INO|unix.STATX_BTIME, &st) == nil {
			ids = append(ids, fmt.Sprintf("%d %d.%09d", st.Ino, st.Btime.Sec, st.Btime.Nsec))
		}
	}
	return ids
}
