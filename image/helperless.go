package image

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// The copy of a helper that was still installed at the epoch is needed only after an upgrade. So a holder that has no
// room for it, or no intact one, keeps the image without it. That is then read like one that never had the copy.

// dispensable reports whether the page file name is such a copy. m may be nil.
func (m *Manifest) dispensable(name string) bool {
	return m != nil && isHelperFile(name) &&
		!slices.ContainsFunc(m.Helpers, func(h Helper) bool { return h.Object != 0 && helperPart(h.Copy).name() == name })
}

// noteOmitted finds the copies that this holder lacks, and takes them out of the manifest's helpers.
func (s *Summary) noteOmitted() {
	for i := range s.manifest.Helpers {
		h := &s.manifest.Helpers[i]
		name := helperPart(h.Copy).name()
		var st unix.Stat_t
		if s.manifest.dispensable(name) && errors.Is(unix.Fstatat(int(s.dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW), unix.ENOENT) {
			h.Copy = 0
		}
	}
}

// omits reports whether noteOmitted has found the listed file name missing.
func (s *Summary) omits(name string) bool {
	return isHelperFile(name) && !slices.ContainsFunc(s.manifest.Helpers, func(h Helper) bool { return helperPart(h.Copy).name() == name })
}

// Sufficient reports whether the image can be restored from the files that have arrived. Commit then leaves
// out the others.
func (r *Receiver) Sufficient() bool {
	missing := r.Missing()
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(missing) == 0 || r.manifest.dispensable(missing[0])
}

// omit gives up a dispensable file.
func (r *Receiver) omit(name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.files, name)
	return unlinkBeneath(r.dir, partialName(name), 0)
}

// DropDamagedHelpers removes the damaged copies of helpers from an image that can do without them, and reports
// whether there were any.
func (d *JobDir) DropDamagedHelpers(ctx context.Context, epoch job.Epoch, pod job.PodIndex) (dropped bool) {
	dir, err := openDirBeneath(d.dir, epochName(epoch)+"/"+podName(int(pod)))
	if err != nil {
		return false
	}
	s := &Summary{dir: dir}
	defer func() { _ = s.Close() }() // read only
	if s.loadManifest(&Identity{Epoch: epoch, Pod: pod}) != nil {
		return false
	}
	for name := range s.manifest.Files {
		if !s.manifest.dispensable(name) {
			continue
		}
		f, err := openListed(dir, name, name, s.manifest)
		if err == nil {
			err = errors.Join(f.verify(ctx, 1), f.close())
		}
		dropped = errors.Is(err, ErrCorrupt) && unlinkBeneath(dir, name, 0) == nil || dropped
	}
	return dropped
}
