package identity

import (
	"cmp"
	"fmt"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/fileid"
)

// Complete gives an image of 2683f688 or before a record of its open files. It precedes the restore, which
// updates the descriptions.
//
// Those images have the ctime only of inputs. For a scratch file it is taken to be the time of its last write or of its
// creation, which is wrong if its attributes or names changed later.
func Complete(m *image.Manifest) {
	if m.Identities != nil {
		return
	}
	inputs, places := map[string]*image.Input{}, map[string]*image.Place{}
	for i := range m.Inputs {
		inputs[m.Inputs[i].Path] = &m.Inputs[i]
	}
	for i := range m.Places {
		places[m.Places[i].Path] = &m.Places[i]
	}
	r := Recorder{held: map[fileid.ID]bool{}}
	for i := range m.Processes {
		for _, fd := range m.Processes[i].FDs {
			d := &m.Descriptions[fd.Desc-1]
			if d.File == nil {
				continue
			}
			f := fileid.File{Status: fileid.Status{ID: fileid.ID{Dev: d.File.Dev, Ino: d.File.Ino}, Mtime: d.File.Written}, Mode: d.File.Mode}
			if at := places[d.Path]; at != nil && at.Times != nil {
				f.Mtime, f.Ctime = at.Times[1], max(at.Times[1], parseBirth(d.File.Birth))
			}
			if in := inputs[d.Path]; in != nil {
				f.Ctime = cmp.Or(in.Changed, f.Ctime)
			}
			r.addHeld(f, linkOf(&m.Processes[i], fd), isAuxiliary(d.Path) || isNamelessSegment(&m.Processes[i], d), true) // their journals list no rewrites
		}
	}
	m.Identities = &r.Record
}

// parseBirth returns the time in a result of image.Birth, or 0.
func parseBirth(birth string) int64 {
	var sec, nsec int64
	_, _ = fmt.Sscanf(birth, "at %d.%d", &sec, &nsec) // a file handle otherwise
	return time.Unix(sec, nsec).UnixNano()
}
