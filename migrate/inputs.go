package migrate

import (
	"context"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/placement"
)

// Conflicts lists the open and mapped files of an image that were replaced, removed or changed, so that Restore
// would refuse it. It looks at the file tree root, and changes nothing. Of cfg it uses Files, OnConflict, Exempt and
// OldPrograms. pending, which may be nil, reports the files that are rolled back before Restore; they are left out.
//
// Expected errors: image.ErrMismatch for a program or library of the system that differs; one with the exit
// status job.ExitConflict for an earlier build of lampause that is nowhere to be found; those of reading.
func Conflicts(ctx context.Context, cfg Config, root string, m *image.Manifest, pending func(path string) bool) ([]job.Conflict, error) {
	p, err := planInputs(ctx, &cfg, root, m, pending)
	if err != nil {
		return nil, err
	}
	return p.conflicts, nil
}

// inputPlan says which files the processes get for their inputs.
type inputPlan struct {
	m         *image.Manifest // describes those files
	copies    map[int]filler  // by the number of the object of m that stands for the input
	conflicts []job.Conflict
	notes     []job.Note
	differs   bool // m leads to other files than the image's manifest, or there are conflicts
}

func planInputs(ctx context.Context, cfg *Config, root string, m *image.Manifest, pending func(string) bool) (*inputPlan, error) {
	m, renamed := process.FollowDirs(root, m, pending)
	p := &inputPlan{m: m.CloneFiles(), copies: map[int]filler{}, notes: renamed, differs: len(renamed) > 0}
	groups, _ := procfs.Read(procfs.Self, "cgroup") // the processes inherit ours, if there are any
	p.differs = followCgroups(root, p.m, procfs.ParseCgroups(string(groups))) || p.differs
	later := func(path string) bool { return pending != nil && pending(path) }
	carried := carriedFiles(m)
	comesBack := func(path string) bool {
		_, stored := carried[path]
		return later(path) || stored && isMissing(root, path)
	}
	helpers, err := p.planHelpers(ctx, cfg, root, m, comesBack)
	if err != nil {
		return nil, err
	}
	inputs := map[string]bool{}
	for i := range m.Inputs {
		in := &m.Inputs[i]
		if inputs[in.Path] = true; later(in.Path) || helpers[in.Path] {
			continue
		}
		what, now, err := compare(ctx, root, in)
		if err != nil {
			return nil, fmt.Errorf("compare %s with the checkpoint: %w", in.Path, err)
		}
		if what == unproven {
			p.notes = append(p.notes, job.Notef(job.NoteFile, "%s %s", in.Path, what))
		} else if !p.harmless(cfg, in, what) {
			p.resolve(cfg, in, what, &now)
		}
	}
	return p, m.CheckFiles(root, func(path string) bool { return inputs[path] || helpers[path] || comesBack(path) })
}

// harmless reports whether the processes get the file at the input's path without further ado.
func (p *inputPlan) harmless(cfg *Config, in *image.Input, what change) bool {
	switch {
	case what == removed: // buildPlaces makes it
		return slices.ContainsFunc(p.m.Places, func(at image.Place) bool { return at.Path == in.Path && at.Stored() })
	case in.Private:
	case in.Writable: // the file policy decides about what the job has added to a copy
		return what == unchanged || what == extended && in.Copy == 0 || cfg.Files == job.FilesSeek || cfg.Files == job.FilesVerify
	case what == modified: // the running job would have seen that, too; pause.Pod.EditedInputs judges it
		return cfg.OnConflict == job.ConflictLeave || cfg.Files == job.FilesSeek
	}
	return what == unchanged
}

// resolve decides about an input that is not as it was.
func (p *inputPlan) resolve(cfg *Config, in *image.Input, what change, now *image.MappedFile) {
	p.differs = true
	usable := !in.Code && what != removed // new code does not fit the memory of the processes
	switch {
	case usable && cfg.OnConflict == job.ConflictKeep:
		p.accept(now)
		p.notes = append(p.notes, job.Notef(job.NoteInfo, "%s %s; the job resumes with the file as it is", in.Path, what))
	case in.Copy != 0 && copyWillDo(cfg.OnConflict, in, what):
		p.substitute(in, func(ctx context.Context, r *image.Reader, to *os.File) error { return r.CopyInput(ctx, in, to) })
		p.notes = append(p.notes, job.Notef(job.NoteInfo, "%s %s; the job keeps the version that it had open, from the checkpoint", in.Path, what))
	case usable && job.Exempt(in.Path, cfg.Exempt):
		p.accept(now)
	case in.Copy != 0:
		p.conflicts = append(p.conflicts, job.Conflict{Path: in.Path, What: string(what)})
	default:
		p.conflicts = append(p.conflicts, job.Conflict{Path: in.Path, What: string(what) + " (the checkpoint has no copy of it)"})
	}
}

// copyWillDo reports whether a copy without a name may stand in for an input. That is what a running process has
// once its file is replaced. But nobody would see what is written to it, and a change in place may be meant for the job.
func copyWillDo(on job.OnConflict, in *image.Input, what change) bool {
	if in.Writable {
		return on == job.ConflictLeave && (what == replaced || what == extended)
	}
	return what != modified || in.Code || on != job.ConflictRefuse
}

// accept makes a file count as that of the epoch, so that it keeps its length.
func (p *inputPlan) accept(now *image.MappedFile) {
	for i := range p.m.Descriptions {
		if d := &p.m.Descriptions[i]; d.File != nil && d.Object == 0 && d.Path == now.Path {
			inside := d.File.Inside
			d.File.MappedFile, d.File.Stamp = *now, nil
			d.File.Inside = inside
		}
	}
}

// substitute turns an input into a deleted file, which gets its contents from fill.
func (p *inputPlan) substitute(in *image.Input, fill filler) {
	m := p.m
	m.Objects = append(m.Objects, image.Object{Kind: image.ObjectDeleted, Name: in.Path, Size: in.Size, Mode: in.Mode})
	id := len(m.Objects)
	p.copies[id] = func(ctx context.Context, r *image.Reader, f *os.File) error { return fillCopy(ctx, r, f, in, fill) }
	for i := range m.Helpers {
		if h := &m.Helpers[i]; h.Object == 0 && h.Path == in.Path {
			h.Object = id
		}
	}
	m.Places = slices.DeleteFunc(m.Places, func(at image.Place) bool { return at.Path == in.Path })
	for i := range m.Descriptions {
		if d := &m.Descriptions[i]; d.Kind == image.FDFile && d.Object == 0 && d.Path == in.Path {
			d.Object, d.File.Deleted = id, true
		}
	}
	for i := range m.Processes {
		q := &m.Processes[i]
		if q.ExeObject == 0 && q.Exe.Path == in.Path {
			q.ExeObject = id
		}
		for k := range q.Maps {
			if v := &q.Maps[k]; v.Object == 0 && v.File != nil && v.File.Path == in.Path {
				v.Object = id
			}
		}
	}
}

// checkInputs decides which files the processes get, once files are rolled back. Processes that were built ahead
// have those at the paths of the image already.
func (b *builder) checkInputs(ctx context.Context) error {
	cfg := b.cfg
	if b.ahead { // the choice is not known yet: every change counts
		cfg.OnConflict = job.ConflictRefuse
	}
	p, err := planInputs(ctx, &cfg, b.root, b.m, nil)
	switch {
	case err != nil:
		return err
	case p.differs && b.ahead:
		return fmt.Errorf("%w: an open or mapped file has changed", image.ErrMismatch)
	case len(p.conflicts) > 0:
		return &job.ConflictError{Conflicts: p.conflicts}
	case p.differs:
		b.m, b.copies, b.expected = p.m, p.copies, placement.Expect(p.m)
	}
	for _, n := range p.notes {
		b.note(n)
	}
	return nil
}

// fillCopy gives a new file the contents, mode and time of an input.
func fillCopy(ctx context.Context, r *image.Reader, f *os.File, in *image.Input, fill filler) error {
	if err := f.Truncate(in.Size); err != nil {
		return err
	}
	if err := fill(ctx, r, f); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	return process.SetOwner(int(f.Fd()), &image.Object{Mode: in.Mode, Owner: &image.FileMeta{UID: st.Uid, GID: st.Gid, MtimeNS: in.Written}})
}
