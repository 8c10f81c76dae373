package record

import (
	"path"
	"slices"
	"strings"

	"github.com/lampause/lampause/job"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Status lets the job's init take back what shows of the journal in stat(2) and in directories: its links to removed files,
// and the names that a playback has left for others. A method gets an open file and its real status.
type Status struct{ j *Recorder }

// IsNoticeable reports whether CountOwnLinks or IsLeftover may find anything.
func (s Status) IsNoticeable() (found bool) {
	defer s.j.Share()()
	for _, v := range s.j.Volumes {
		v.InEpoch(func(e *Epoch) { found = found || !v.Store.Alone || v.hasLinked.Load() || e.inherited().any() })
	}
	return found
}

// traces says what a journal had when this process began to record in an epoch.
type traces struct{ links, leftovers bool }

func (t traces) any() bool { return t.links || t.leftovers }

func (v *Volume) findTraces() traces {
	return traces{
		links: slices.ContainsFunc(v.Store.ListHolders(), func(dir string) bool {
			names, _ := vfs.List(v.Store.Place.FD, dir) // it has just been swept
			return len(names) > 0
		}),
		leftovers: len(ListLeftovers(v.Store.Place.FD, "")) > 0,
	}
}

// CountOwnLinks returns how many of a file's links are in the journals.
func (s Status) CountOwnLinks(fd int, st *unix.Statx_t) (n int) {
	if st.Mode&unix.S_IFMT == unix.S_IFDIR || st.Nlink == 0 {
		return 0
	}
	release := s.j.Share()
	held := slices.ContainsFunc(s.j.Volumes, func(v *Volume) bool { return v.mayHold(st) })
	if release(); !held || !s.IsNoticeable() {
		return 0
	}
	if st.Nlink == 1 {
		if name, _ := vfs.PathOf(fd); !strings.HasSuffix(name, " (deleted)") && Removed(name) == "" {
			return 0
		}
	}
	defer s.j.Share()()
	for _, v := range s.j.Volumes {
		if !v.mayHold(st) {
			continue
		}
		if id, _, err := v.Store.At(fd).Identify(""); err == nil {
			n += v.Store.Holds(id)
		}
	}
	return n
}

// mayHold reports whether a file is on the file system of the journal, and has changed since that was made.
func (v *Volume) mayHold(st *unix.Statx_t) bool {
	made, err := v.made()
	return err != nil || made.Dev_major == st.Dev_major && made.Dev_minor == st.Dev_minor && st.Ctime.Sec >= made.Btime.Sec
}

// IsLeftover reports whether a directory or lock file is one that the job has yet to make again.
func (s Status) IsLeftover(fd int, st *unix.Statx_t) (found bool) {
	if kind := st.Mode & unix.S_IFMT; kind != unix.S_IFDIR && (kind != unix.S_IFREG || st.Size > 0) {
		return false
	}
	defer s.j.Share()()
	for _, v := range s.j.Volumes {
		if !v.mayHold(st) {
			continue
		}
		v.InEpoch(func(e *Epoch) {
			if found || !e.inherited().leftovers {
				return
			}
			id, mount, err := v.Store.At(fd).Identify("")
			if err == nil && v.Store.Reaches(mount) {
				mark, err := v.Store.LookFresh(v.Store.Place.FD, store.LeftoverPrefix+string(id))
				found = err == nil && mark.ID != vfs.Nothing
			}
		})
	}
	return found
}

// IsHiddenIn reports whether a directory may have journals, or data that was set aside, among its entries.
func (s Status) IsHiddenIn(dir string) bool {
	defer s.j.Share()()
	return slices.ContainsFunc(s.j.Volumes, func(v *Volume) bool {
		return path.Dir(v.Store.Place.Path) == dir || slices.ContainsFunc(v.Store.Roots, func(r vfs.Dir) bool { return r.Path == dir })
	})
}

// ListShortages returns a finding for each disk or quota that was full while this job's journal or images took room there.
func (s Status) ListShortages() (notes []job.Note) {
	defer s.j.Share()()
	for _, v := range s.j.Volumes {
		if v.IsInUse() {
			v.Store.Space.ProbeQuota()
		}
		if text := v.Store.Space.Shortage(); text != "" {
			notes = append(notes, job.Note{Kind: job.NoteState, Text: text})
		}
	}
	return notes
}

// NoteStatus is that of Reads.
func (s Status) NoteStatus(fd int, st *unix.Statx_t) { Reads(s).NoteStatus(fd, st) }
