// Package identity records the identities of a job's files at a checkpoint, and finds out after a restore which of
// them have changed. Package fileid makes a table of that.
package identity

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/fileid"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/process/scratch"
)

// Recorder fills the record of one checkpoint, while the processes are frozen.
type Recorder struct {
	Own    []string // directories that belong to the job with all their contents
	Record fileid.Record

	held   map[fileid.ID]bool // open files and working directories in Record
	mapped map[string]bool
}

func describe(st *unix.Stat_t) fileid.File {
	return fileid.File{Status: fileid.Status{ID: fileid.ID{Dev: st.Dev, Ino: st.Ino}, Ctime: st.Ctim.Nano(), Mtime: st.Mtim.Nano()}, Mode: st.Mode}
}

// isAuxiliary reports whether a path is in the working space of lampause or an MPI, or has no file system behind it.
func isAuxiliary(path string) bool {
	return aside.IsSession(path) || scratch.IsSegment(path) || job.Within(path, []string{rankenv.PodComponents}) ||
		strings.HasPrefix(path, "/memfd:") || syspath.OfMachine(path) && !job.Within(path, []string{"/dev/shm"})
}

// isNamelessSegment reports whether p maps d as shared memory that never had a name. A restart makes that of an MPI's
// deleted segment.
func isNamelessSegment(p *image.Process, d *image.Description) bool {
	return d.Object != 0 && strings.HasPrefix(d.Path, "/dev/shm/#") && slices.ContainsFunc(p.Maps, func(v image.Mapping) bool { return v.Object == d.Object })
}

// AddPlace records a file in a temporary directory.
func (r *Recorder) AddPlace(at *image.Place, st *unix.Stat_t) {
	f := describe(st)
	f.Place, f.Stored = []byte(at.Path), at.Stored() || at.Created || job.Within(at.Path, r.Own)
	given := !f.Stored || slices.ContainsFunc(r.Own, func(own string) bool { // the job found it there
		return at.Path == own || at.Path == filepath.Join(own, rankenv.TempName)
	})
	f.Auxiliary = given || isAuxiliary(at.Path)
	r.Record.Files = append(r.Record.Files, f)
}

// AddProcess records the files that the process p, which we see as pid, uses in the file tree root. status returns that
// of the description with a 1-based index. A file that cannot be reached is left out: the program cannot look at it, either.
func (r *Recorder) AddProcess(root string, pid int, p *image.Process, descriptions []image.Description, status func(index int) *unix.Stat_t) {
	if r.held == nil {
		r.held, r.mapped = map[fileid.ID]bool{}, map[string]bool{}
	}
	var st unix.Stat_t
	if unix.Stat(procfs.Path(pid, "cwd"), &st) == nil {
		r.addHeld(describe(&st), cwdLinkOf(p), isAuxiliary(p.Cwd), false)
	}
	for _, fd := range p.FDs {
		if d := &descriptions[fd.Desc-1]; d.File != nil {
			r.addHeld(describe(status(fd.Desc)), linkOf(p, fd), isAuxiliary(d.Path) || isNamelessSegment(p, d), d.Object != 0)
		}
	}
	// The dynamic linker knows by their identities which libraries it has loaded.
	for i := range p.Maps {
		v := &p.Maps[i]
		if v.File == nil || v.Object != 0 && v.Kind != image.MapObject || r.mapped[v.File.Path] {
			continue
		}
		if r.mapped[v.File.Path] = true; unix.Stat(root+v.File.Path, &st) == nil && st.Ino == v.File.Ino {
			f := describe(&st)
			f.Mapped, f.Size, f.Stored, f.Auxiliary = []byte(v.File.Path), st.Size, v.Object != 0, isAuxiliary(v.File.Path)
			r.Record.Files = append(r.Record.Files, f)
		}
	}
}

func linkOf(p *image.Process, fd image.FD) string { return fmt.Sprintf("%d/fd/%d", p.PID, fd.Num) }

func cwdLinkOf(p *image.Process) string { return fmt.Sprintf("%d/cwd", p.PID) }

func (r *Recorder) addHeld(f fileid.File, link string, auxiliary, stored bool) {
	if !r.held[f.ID] {
		f.Link, f.Stored, f.Auxiliary = link, stored, auxiliary
		r.Record.Files, r.held[f.ID] = append(r.Record.Files, f), true
	}
}

// AddMounts records the file systems that process pid sees. It touches none of them, as a server may hang.
func (r *Recorder) AddMounts(pid int) error {
	mounts, err := procfs.Mounts(pid)
	for _, m := range mounts {
		r.Record.Mounts = append(r.Record.Mounts, fileid.Mount{ID: uint64(m.ID), Point: []byte(m.Point), Dev: unix.Mkdev(uint32(m.Major), uint32(m.Minor))})
	}
	return err
}

// SetTable comes last. It records the table in force for the processes with the file tree root.
func (r *Recorder) SetTable(root string, t *fileid.Table) {
	r.Record.Table = t
	qualifyMounts(t.Apart(), r.Record.Mounts)
	for i := range r.Record.Files {
		f := &r.Record.Files[i]
		f.Dev = qualifyFile(t.Apart(), root, f, f.Dev)
	}
}
