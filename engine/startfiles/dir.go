package startfiles

import (
	"cmp"
	"context"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/job"
)

// Bounds of Survey, which delays the start of every job.
const (
	mostEntries  = 2000     // that are looked at
	mostSurveyed = 256      // files that are recorded
	surveyRead   = 16 << 20 // bytes that are read in full
	mostSampled  = 8        // files beyond that
	surveyDepth  = 3        // levels, with the working directory

	// SurveyTime bounds the wait for files that the job may never open: a link into a dead mount, a result
	// on tape, an output that a lost node still has locked.
	SurveyTime = 5 * time.Second
)

// collect returns what seq yields until ctx ends, even if seq hangs in a file system.
func collect[T any](ctx context.Context, seq iter.Seq[T]) (all []T) {
	items := make(chan T)
	go func() {
		defer close(items)
		for item := range seq {
			select {
			case items <- item:
			case <-ctx.Done():
				return
			}
		}
	}()
	for {
		select {
		case item, more := <-items:
			if !more {
				return all
			}
			all = append(all, item)
		case <-ctx.Done():
			return all
		}
	}
}

// Survey records the files in and below the working directory of p, any of which may be an input with a fixed
// name: upper levels first, and there small files first. It leaves out hidden and empty files, host files, and
// those in named. It returns nil if none remain.
func Survey(ctx context.Context, p job.Program, named []job.StartFile) *job.StartDir {
	d := &job.StartDir{Path: resolved(p.Dir), Ino: inode(p.Dir)}
	skip, paths := map[string]bool{}, finder{program: job.Program{Dir: d.Path}}
	for _, f := range named {
		skip[f.Path] = true
	}
	for i, word := range p.Argv {
		if namesHosts(p.Argv[:i]) {
			skip[paths.abs(word)] = true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, SurveyTime)
	defer cancel()
	if d.Files = collect(ctx, summed(ctx, d.Path, skip)); len(d.Files) == 0 {
		return nil
	}
	return d
}

// summed yields the files for Survey.
func summed(ctx context.Context, top string, skip map[string]bool) iter.Seq[job.StartFile] {
	return func(yield func(job.StartFile) bool) {
		var read, sampled, n int64
		for f := range below(top) {
			if skip[f.Path] || !utf8.ValidString(f.Path) || ctx.Err() != nil {
				continue
			}
			if f.Sampled = read+f.Size > surveyRead; !f.Sampled {
				read += f.Size
			} else if sampled++; sampled > mostSampled {
				continue
			}
			_, now := compare(ctx, f)
			if f.Sum = now.Sum; now.Err != nil {
				continue
			}
			if n++; !yield(f) || n == mostSurveyed {
				return
			}
		}
	}
}

// isOffline reports whether a file seems to be on tape, from where a read would recall it.
func isOffline(st os.FileInfo) bool {
	sys, ok := st.Sys().(*syscall.Stat_t)
	return ok && sys.Blocks <= 1 && st.Size() > 1<<20
}

// below yields the files for Survey, without their sums. Symbolic links come last in their level, as they may hang.
func below(top string) iter.Seq[job.StartFile] {
	return func(yield func(job.StartFile) bool) {
		level, left := []string{top}, mostEntries
		for range surveyDepth {
			byType := map[os.FileMode][]string{}
			for _, dir := range level {
				for _, e := range entries(dir, left) {
					if left--; !strings.HasPrefix(e.Name(), ".") && e.Name() != "__pycache__" {
						byType[e.Type()] = append(byType[e.Type()], filepath.Join(dir, e.Name()))
					}
				}
			}
			for _, paths := range [][]string{byType[0], byType[os.ModeSymlink]} {
				for _, f := range bySize(paths) {
					if !yield(f) {
						return
					}
				}
			}
			level = byType[os.ModeDir]
		}
	}
}

// bySize returns the regular files among paths that have data on a disk, smallest first.
func bySize(paths []string) (files []job.StartFile) {
	for _, path := range paths {
		if st, err := os.Stat(path); err == nil && st.Mode().IsRegular() && st.Size() > 0 && !isOffline(st) {
			files = append(files, job.StartFile{Path: path, Size: st.Size(), Written: st.ModTime().UnixNano()})
		}
	}
	slices.SortStableFunc(files, func(a, b job.StartFile) int { return cmp.Compare(a.Size, b.Size) })
	return files
}

// entries returns up to most entries of a directory, as far as it can be read.
func entries(dir string, most int) []os.DirEntry {
	if most == 0 {
		return nil
	}
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // read only
	list, _ := f.ReadDir(most)       // the job cannot list the rest either
	return list
}

func inode(path string) uint64 {
	var st unix.Stat_t
	_ = unix.Stat(path, &st) // 0 for a missing one
	return st.Ino
}

// Changed returns the files of d, which may be nil, that have other contents now or are gone. It leaves out those
// outside of the directories rolledBack, which the job itself may have changed, and a node's own directory at that path.
// Those that are not compared when ctx ends count as changed.
func Changed(ctx context.Context, d *job.StartDir, rolledBack, exempt []string) (paths []string) {
	if d == nil || inode(d.Path) != d.Ino {
		return nil
	}
	changed := collect(ctx, func(yield func(bool) bool) {
		for _, f := range d.Files {
			at := resolved(f.Path)
			compared := job.Within(at, rolledBack) && !job.Exempt(at, exempt) && !job.Exempt(f.Path, exempt)
			if !yield(compared && differs(ctx, f)) {
				return
			}
		}
	})
	for i, f := range d.Files {
		if i >= len(changed) || changed[i] {
			paths = append(paths, f.Path)
		}
	}
	return paths
}

func differs(ctx context.Context, f job.StartFile) bool {
	verdict, _ := compare(ctx, f)
	return verdict != filever.Same
}
