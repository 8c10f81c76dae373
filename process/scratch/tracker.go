// Package scratch stores the contents of a job's node-local files in its images, and restores them.
//
// All files share one page file, in which each keeps its address from epoch to epoch. A file whose size and times
// are unchanged is not read. Of any other, only the pages whose checksums differ from the last image are stored.
//
// A checkpoint reads a changed file at one of three times:
//   - in the stall, into a spool, if it is small or likely to change again;
//   - after the stall otherwise. If it has changed by then, the checkpoint fails with [ErrChanged], and later
//     ones spool all files;
//   - while the image is written and the processes stay frozen, if the spool runs out of room or time.
//
// Names, modes and links are image.Place entries, which packages pause and migrate handle.
package scratch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
)

// Journal is what the observer of the job's file changes knows about scratch files.
type Journal interface {
	// CreatedScratch lists the names that the job has created.
	CreatedScratch(ctx context.Context) ([]string, error)
	// ResetScratch reports those of the epoch that the job has returned to.
	ResetScratch(ctx context.Context, names []string) error
	// ChangedScratch reports whether the job alone has changed path since the epoch that it returns to.
	ChangedScratch(path string) bool
}

// Tracker follows the scratch files of one pod from epoch to epoch. The zero value knows of no files except those
// that a checkpoint gives it. It is safe for concurrent use.
type Tracker struct {
	Scope   scratchdir.Scope
	Owner   string   // tells the programs of one batch job apart
	Exempt  []string // patterns for job.Exempt
	Staged  []string // directories that the script has filled again in this run, besides Scope.PerJob
	Foreign []string // directories of the node's daemon. No directory that holds one is stored, except for Scope.PerJob
	Journal Journal  // may be nil

	names atomic.Int64 // of regular files, at the last attempt of a checkpoint

	mu       sync.Mutex
	base     *Set // of the committed epoch; nil if there is none to build on
	spoolAll bool // a file has changed before it was read
	notes    []string

	record     record
	recordFile *os.File // locked; nil while there is nothing to record
}

// Paths lists the scratch files in the file tree root, apart from Scope.Private, with true for those that the
// job has created. Some may be gone.
func (t *Tracker) Paths(ctx context.Context, root string) (map[string]bool, error) {
	paths := map[string]bool{}
	for _, dir := range t.Scope.PerJob {
		t.walk(root, dir, paths)
	}
	if t.Journal == nil {
		return paths, nil
	}
	created, err := t.Journal.CreatedScratch(ctx)
	for _, path := range created {
		paths[path] = true
	}
	return paths, err
}

// walk adds the files at and below path, except for those of lampause itself.
func (t *Tracker) walk(root, path string, paths map[string]bool) {
	var st unix.Stat_t
	if unix.Lstat(root+path, &st) != nil || job.Exempt(path, t.Exempt) {
		return
	}
	if paths[path] = false; st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return
	}
	entries, err := os.ReadDir(root + path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Warn(path, "it cannot be listed")
	}
	for _, e := range entries {
		if below := filepath.Join(path, e.Name()); !e.IsDir() || !t.isOwnDir(below) {
			t.walk(root, below, paths)
		}
	}
}

// isOwnDir reports whether a directory is one of lampause itself.
func (t *Tracker) isOwnDir(dir string) bool {
	name := strings.TrimPrefix(filepath.Base(dir), ".")
	return strings.HasPrefix(name, "lam-") || strings.HasPrefix(filepath.Base(dir), ".lampause") ||
		slices.ContainsFunc(t.Foreign, func(own string) bool { return job.Within(own, []string{dir}) })
}

// Warn records why a file will not be the same on another node.
func (t *Tracker) Warn(path, why string) {
	const most = 5
	t.mu.Lock()
	defer t.mu.Unlock()
	if note := fmt.Sprintf("the scratch file %s cannot move to another node as it is: %s", path, why); len(t.notes) < most && !slices.Contains(t.notes, note) {
		t.notes = append(t.notes, note)
	}
}

// Warnings returns the first few results of Warn.
func (t *Tracker) Warnings() []string {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.notes)
}

// Commit makes s, which has its image, the base of the next checkpoint. After nil that stores everything.
func (t *Tracker) Commit(s *Set) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.base = s; s != nil && s.manifest != nil {
		t.recordNames(s.manifest)
		s.manifest = nil
	}
}

func (t *Tracker) committed() *Set {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.base == nil {
		return &Set{}
	}
	return t.base
}

// Effort returns the bytes of memory that take about as long to capture as the names of the files did last time.
func (t *Tracker) Effort() int64 { return t.names.Load() * 64 << 10 }

// Unsaved estimates how many bytes the next checkpoint has to read, while the processes run.
func (t *Tracker) Unsaved(ctx context.Context, root string) (bytes int64, err error) {
	paths, err := t.Paths(ctx, root)
	if t.Scope.Private != "" {
		new(Tracker).walk(root, t.Scope.Private, paths) // nothing is exempt there
	}
	base := t.committed()
	for path := range paths {
		var st unix.Stat_t
		if unix.Lstat(root+path, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
			continue
		}
		if old := base.byKey[keyOf(&st)]; old == nil || old.version != versionOf(&st) {
			bytes += min(st.Size, st.Blocks*512)
		}
	}
	return bytes, err
}

// mpiSegment matches the shared memory of MPI libraries. Other jobs may use any other, such as a lock or a cache.
var mpiSegment = regexp.MustCompile(`^/dev/shm/((vader|sm)_segment\.|osc_(sm|rdma)\.|open_mpi\.|mpich_shar_|mpich_shm_|ucx_shm_|Intel_MPI_)`)

// IsSegment reports whether path is the shared memory of an MPI library.
func IsSegment(path string) bool { return mpiSegment.MatchString(path) }

// Vacate removes from this node what the job will not find here again, after its last checkpoint m has ended it:
// the segments of its MPI and, in a batch job, the temporary files that no other job can know of. Files that have
// changed since stay.
func (t *Tracker) Vacate(m *image.Manifest) {
	base, unique := t.committed(), map[string]bool{}
	for i := range m.Places {
		at := &m.Places[i]
		segment := at.Object != 0 && m.Objects[at.Object-1].Kind == image.ObjectShm && mpiSegment.MatchString(at.Path)
		unique[at.Path] = at.Created && (segment || t.Scope.Removable(at.Path, at.Mode) || unique[filepath.Dir(at.Path)])
	}
	for _, at := range slices.Backward(m.Places) {
		var st unix.Stat_t
		if !unique[at.Path] || unix.Lstat(at.Path, &st) != nil || st.Mode != at.Mode {
			continue
		}
		f, now := base.byKey[keyOf(&st)], filever.Version{Size: st.Size, Mtime: st.Mtim.Nano()}
		stored := f != nil && filever.Compare(filever.Version{Size: f.version.size, Mtime: f.version.mtime}, now) == filever.Same
		if at.Mode&unix.S_IFMT != unix.S_IFREG || at.Object != 0 || stored {
			_ = os.Remove(at.Path) // a directory with the files of others stays
		}
	}
}
