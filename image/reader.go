package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// Reader reads the image of one pod. Opening checks the manifest, and header,
// index and trailer of every page file; Verify or VerifyDigests must pass
// before anything of it is used. Safe for concurrent use.
type Reader struct {
	Summary
	parts map[string]*PageReader
}

// Summary is the image of one pod as far as its manifest describes it. It gives no access to pages.
type Summary struct {
	dir      *os.File
	manifest *Manifest
	sum      job.File // of the manifest
}

// newSummary takes ownership of dir. Of the page files it checks only that they have their sizes.
func newSummary(dir *os.File, want *Identity) (*Summary, error) {
	s := &Summary{dir: dir}
	err := s.loadManifest(want)
	if err == nil {
		err = s.checkSizes()
	}
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", dir.Name(), errors.Join(err, s.Close()))
	}
	return s, nil
}

func (s *Summary) checkSizes() error {
	for name, f := range s.manifest.Files {
		var st unix.Stat_t
		err := unix.Fstatat(int(s.dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
		switch {
		case s.omits(name):
		case errors.Is(err, os.ErrNotExist):
			return fmt.Errorf("%w: no file %s", ErrIncomplete, name)
		case err != nil:
			return fmt.Errorf("stat %s: %w", name, err)
		case st.Mode&unix.S_IFMT != unix.S_IFREG || st.Size != f.Size:
			return fmt.Errorf("%w: %s: not a file of %d bytes", ErrCorrupt, name, f.Size)
		}
	}
	return nil
}

// Close releases the directory.
func (s *Summary) Close() error { return s.dir.Close() }

// OpenAt opens the image in directory path, of whatever job, epoch and pod.
//
// Expected errors: fs.ErrNotExist, ErrCorrupt, ErrIncomplete, those of reading.
func OpenAt(path string) (*Reader, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0) //nolint:gosec // the caller's choice
	if err != nil {
		return nil, fmt.Errorf("image: %w", err)
	}
	return newReader(dir, nil)
}

// newReader takes ownership of dir. want, if given, is what the image must be; its Job and
// Incarnation 0 stand for any.
func newReader(dir *os.File, want *Identity) (*Reader, error) {
	r := &Reader{Summary: Summary{dir: dir}, parts: map[string]*PageReader{}}
	if err := r.load(want); err != nil {
		return nil, fmt.Errorf("image %s: %w", dir.Name(), errors.Join(err, r.Close()))
	}
	return r, nil
}

func (s *Summary) loadManifest(want *Identity) error {
	data, err := readBeneath(s.dir, ManifestName, maxManifest)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: no manifest", ErrIncomplete)
	}
	if err != nil {
		return err
	}
	if s.manifest, err = decodeManifest(data); err != nil {
		return err
	}
	s.sum = digestOf(data)
	id := s.manifest.Identity
	if want != nil {
		if want.Incarnation == 0 {
			id.Incarnation = 0
		}
		if want.Job == 0 {
			id.Job = 0
		}
		if id != *want {
			return fmt.Errorf("%w: image of epoch %d pod %d, want epoch %d pod %d", ErrCorrupt, id.Epoch, id.Pod, want.Epoch, want.Pod)
		}
	}
	if err := s.manifest.checkFiles(); err != nil {
		return err
	}
	s.noteOmitted()
	return nil
}

func (r *Reader) load(want *Identity) error {
	if err := r.loadManifest(want); err != nil {
		return err
	}
	files, most := 0, openMost()
	largestFirst := slices.SortedFunc(maps.Keys(r.manifest.Files), func(a, b string) int {
		return cmp.Compare(r.manifest.Files[b].Size, r.manifest.Files[a].Size)
	})
	for _, name := range largestFirst {
		part := r.manifest.partOf(name)
		if part.Epoch != r.manifest.Epoch && part.kind != kindHelper {
			continue
		}
		if r.omits(name) {
			files++
			continue
		}
		p, err := openPages(r.manifest, part, r.dir)
		if err != nil {
			return err
		}
		r.parts[name] = p
		if files += len(p.files); files > most {
			for _, f := range p.files {
				f.openOnDemand(r.dir)
			}
		}
	}
	if files != len(r.manifest.Files) {
		return fmt.Errorf("%w: %d of %d page files are used", ErrCorrupt, files, len(r.manifest.Files))
	}
	return nil
}

// readBeneath reads file name of dir, of at most limit bytes.
func readBeneath(dir *os.File, name string, limit int64) ([]byte, error) {
	f, err := openBeneath(dir, name, unix.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() || st.Size() > limit {
		return nil, fmt.Errorf("%w: %s: not a file of at most %d bytes", ErrCorrupt, name, limit)
	}
	data := make([]byte, st.Size())
	if err := readAt(f, data, 0); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return data, nil
}

// BelongsTo reports whether the image belongs to user uid or to root, which matters because its writer controls
// what its processes do. It checks every file, and the directories up to that of the job.
//
// Expected errors: ErrMismatch, naming the file that has another owner; those of stat(2).
func (s *Summary) BelongsTo(uid int) error {
	names := slices.AppendSeq([]string{".", "..", "../..", ManifestName}, maps.Keys(s.manifest.Files))
	for i, name := range slices.DeleteFunc(names, func(name string) bool { return s.omits(name) }) {
		mode, err := belongsTo(s.dir, name, uid)
		if err != nil {
			return err
		}
		if i < 2 && mode&0o022 != 0 { // the user creates the job's directory, but not these two
			return fmt.Errorf("%w: others may write to %s; if you trust that nobody has, run: chmod -R go-w %s",
				ErrMismatch, filepath.Join(s.dir.Name(), name), usertext.ShellWord(filepath.Join(s.dir.Name(), "../..")))
		}
	}
	return nil
}

// Manifest returns the manifest. It is the reader's; callers do not change it.
func (s *Summary) Manifest() *Manifest { return s.manifest }

// Dir returns the path of the image.
func (s *Summary) Dir() string { return s.dir.Name() }

// Process returns the page file of process pid.
//
// Expected errors: ErrIncomplete.
func (r *Reader) Process(pid int) (*PageReader, error) {
	return r.partNamed(ProcessFile(pid, r.manifest.Epoch))
}

// Object returns the page file of object id, counted from 1.
//
// Expected errors: ErrIncomplete.
func (r *Reader) Object(id int) (*PageReader, error) {
	return r.partNamed(r.manifest.objectFile(id))
}

func (r *Reader) partNamed(name string) (*PageReader, error) {
	if p, ok := r.parts[name]; ok {
		return p, nil
	}
	return nil, fmt.Errorf("%w: no file %s", ErrIncomplete, name)
}

// Verify reads the whole image once with workers goroutines and
// checks every byte by XXH3, also those of shared files that this epoch does
// not use.
//
// Expected errors: ErrCorrupt, those of reading, ctx's.
func (r *Reader) Verify(ctx context.Context, workers int) error {
	return r.verifyFiles(ctx, r.files(), workers)
}

// VerifyRest is Verify for a caller that has read all runs of all processes, and so checked them.
//
// Expected errors: as Verify.
func (r *Reader) VerifyRest(ctx context.Context, workers int) error {
	read := func(f *pageFile) bool { return f.part.kind == kindProcess && f.part.Epoch == r.manifest.Epoch }
	return r.verifyFiles(ctx, slices.DeleteFunc(r.files(), read), workers)
}

func (r *Reader) verifyFiles(ctx context.Context, files []*pageFile, workers int) (err error) {
	if len(files) == 0 {
		return nil
	}
	ctx, task := beginVerify(ctx, files)
	defer task.End(&err)
	if err := eachFile(ctx, files, workers, func(ctx context.Context, f *pageFile, share int) error { return f.verify(ctx, share) }); err != nil {
		return fmt.Errorf("image %s: %w", r.dir.Name(), err)
	}
	return nil
}

// eachFile calls fn for several files at a time, until the first error. Each gets a share of the workers by its size.
func eachFile(ctx context.Context, files []*pageFile, workers int, fn func(ctx context.Context, f *pageFile, share int) error) error {
	var total int64
	for _, f := range files {
		total += f.size
	}
	all := int64(max(1, workers))
	free := semaphore.NewWeighted(all)
	g, gctx := errgroup.WithContext(ctx)
	for _, f := range files {
		share := (all*f.size + total - 1) / total
		if free.Acquire(gctx, share) != nil {
			return cmp.Or(g.Wait(), ctx.Err())
		}
		g.Go(func() error {
			defer free.Release(share)
			return fn(gctx, f, int(share))
		})
	}
	return g.Wait()
}

// Workers is how many goroutines read an image at full speed: one for each core, and enough to keep a disk busy.
func Workers() int { return max(4, runtime.GOMAXPROCS(0)) }

// files returns all page files.
func (r *Reader) files() []*pageFile {
	var out []*pageFile
	for _, p := range r.parts {
		out = append(out, p.files...)
	}
	return out
}

// VerifyDigests reads the whole image once and compares the digest of every
// file with the manifest.
//
// Expected errors: ErrCorrupt, those of reading, ctx's.
func (r *Reader) VerifyDigests(ctx context.Context) (err error) {
	ctx, task := beginVerify(ctx, r.files())
	defer task.End(&err)
	return eachFile(ctx, r.files(), Workers(), func(ctx context.Context, p *pageFile, _ int) error {
		listed := r.manifest.Files[p.part.name()]
		var got job.File
		err := p.with(func(f *os.File) (err error) {
			got, err = hashLike(ctx, f, listed)
			return err
		})
		if err != nil {
			return fmt.Errorf("image %s: %s: %w", r.dir.Name(), p.part.name(), err)
		}
		if got != listed {
			return fmt.Errorf("image %s: %w: digest of %s", r.dir.Name(), ErrCorrupt, p.part.name())
		}
		return nil
	})
}

// Written describes the files of the image, as its writer did. It does not
// read page files; their digests are the manifest's.
func (s *Summary) Written() job.Written { return s.manifest.written(s.dir.Name(), s.sum) }

// Close releases all files.
func (r *Reader) Close() error {
	err := r.dir.Close()
	for _, p := range r.parts {
		err = errors.Join(err, p.Close())
	}
	return err
}

// CheckFiles compares every file that a process of the image has mapped or
// runs with what is at its path now, beneath root ("" for the host's own), except those that skip selects.
//
// Expected errors: ErrMismatch, naming the file.
func (m *Manifest) CheckFiles(root string, skip func(path string) bool) error {
	seen := map[string]bool{}
	check := func(f *MappedFile) error {
		if f == nil || seen[f.Path] || (f.BuildID == "" && f.SHA256 == "") {
			return nil
		}
		if seen[f.Path] = true; skip(f.Path) {
			return nil
		}
		now, err := IdentifyFile(filepath.Join("/", root, f.Path))
		if err != nil {
			return fmt.Errorf("%w: %w", ErrMismatch, err)
		}
		return f.Same(now)
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		if p.Exited != nil {
			continue
		}
		if err := check(&p.Exe); err != nil {
			return fmt.Errorf("process %d: %w", p.PID, err)
		}
		for j := range p.Maps {
			if p.Maps[j].Kind != MapPrivate {
				continue
			}
			if err := check(p.Maps[j].File); err != nil {
				return fmt.Errorf("process %d: %w", p.PID, err)
			}
		}
	}
	return nil
}
