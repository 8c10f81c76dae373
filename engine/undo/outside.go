package undo

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// OutsideFile is a closed file that the job has written outside of its directories. Neither image nor journal has
// it, so it stays behind if it is on a node's own disk.
type OutsideFile struct {
	Path    string `json:"path"`
	Dir     string `json:"dir"` // the identity of its directory
	Size    int64  `json:"size_bytes"`
	Written int64  `json:"written_ns"`

	Temporary bool `json:"temporary,omitempty"` // by Driver.IsTransient
}

// All files on a node's own disks are recorded. On other file systems, which are slower and rarely lost, a few of
// each directory suffice. They are examined while the job is frozen.
const (
	samplesPerDir  = 4
	mostSamples    = 64
	mostCandidates = 4096
	sampleLimit    = time.Second
)

// sampleOutside renews d.outside. written is as in witness.Answer.
func (d *Driver) sampleOutside(ctx context.Context, written map[string]bool) {
	paths := slices.AppendSeq(slices.Clone(d.candidates), maps.Keys(written))
	slices.Sort(paths)
	paths = interleave(slices.Compact(paths), 0)
	paths = paths[:min(len(paths), mostCandidates)]
	var files []OutsideFile
	var left []string
	done := make(chan struct{})
	go func() { // abandoned if a file server hangs
		defer close(done)
		files, left = sample(d.Root, paths, written)
		for i := range files {
			files[i].Temporary = d.IsTransient != nil && d.IsTransient(files[i].Path)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, sampleLimit)
	defer cancel()
	select {
	case <-done:
		d.outside, d.candidates = files, left
	case <-ctx.Done():
		d.candidates = paths
	}
}

// interleave reorders sorted paths, whose first shared bytes are equal, so that the branches of the file tree take
// turns. Many files on one file system then do not crowd out the few on another.
func interleave(paths []string, shared int) (out []string) {
	var branches [][]string
	var files []string
	for len(paths) > 0 {
		n := 1
		if name, _, isDir := strings.Cut(paths[0][shared:], "/"); isDir {
			dir := paths[0][:shared+len(name)+1]
			for n < len(paths) && strings.HasPrefix(paths[n], dir) {
				n++
			}
			branches = append(branches, interleave(paths[:n], len(dir)))
		} else {
			files = append(files, paths[0])
		}
		paths = paths[n:]
	}
	branches = append(branches, files)
	for turn := 0; len(branches) > 0; turn++ {
		branches = slices.DeleteFunc(branches, func(b []string) bool { return len(b) == turn })
		for _, b := range branches {
			out = append(out, b[turn])
		}
	}
	return out
}

// sample describes some of the files that are not open. left is paths without those that it found removed.
func sample(root string, paths []string, open map[string]bool) (files []OutsideFile, left []string) {
	inDir, local := map[string]int{}, map[string]bool{}
	for _, path := range paths {
		dir := filepath.Dir(path)
		if _, known := local[dir]; !known {
			local[dir] = isLocal(root, dir, local)
		}
		if !open[path] && (local[dir] || inDir[dir] < samplesPerDir && len(files) < mostSamples) {
			f, ok := describeOutside(root, path)
			if !ok {
				continue
			}
			files = append(files, f)
			inDir[dir]++
		}
		left = append(left, path)
	}
	return files, left
}

// isLocal reports whether dir is on a node's own disk. To spare file servers, a directory counts as remote if its
// parent is known to be.
func isLocal(root, dir string, known map[string]bool) bool {
	parent := filepath.Dir(dir)
	if _, seen := known[parent]; !seen {
		known[parent] = filesys.KindAt(root + parent).Local()
	}
	return (known[parent] || strings.Count(dir, "/") < 3) && filesys.KindAt(root+dir).Local()
}

func describeOutside(root, path string) (f OutsideFile, regular bool) {
	f.Path, f.Dir = path, strings.Join(identities([]string{root + filepath.Dir(path)}), "") // one or none
	var st unix.Stat_t
	if unix.Lstat(root+path, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return f, false
	}
	f.Size, f.Written = st.Size, st.Mtim.Nano()
	return f, true
}

// Outside returns such files as of the last Begin.
func (d *Driver) Outside() []OutsideFile { return d.outside }

// InheritOutside takes the Outside of an epoch, once the processes are rebuilt from it, and names the files that
// they have lost. What happens in a directory that is still the same is the business of the journal and of the user,
// except in one like /tmp, which sites empty between jobs. So is the loss of a directory on a disk that still has its
// journal, unless the site may have emptied it.
func (d *Driver) InheritOutside(before []OutsideFile) (notes []job.Note) {
	d.outside = before
	followed := journal.FollowedDirs(d.Files)
	for _, was := range before {
		d.candidates = append(d.candidates, was.Path)
		now, there := describeOutside(d.Root, was.Path)
		lost := !there || now.Size != was.Size || now.Written != was.Written
		if now.Dir == was.Dir {
			var dir unix.Stat_t
			lost = !there && was.Size > 0 && unix.Stat(d.Root+filepath.Dir(was.Path), &dir) == nil && dir.Mode&unix.S_ISVTX != 0
		} else if !was.Temporary && job.Within(was.Path, followed) {
			lost = false
		}
		if lost && !job.Exempt(was.Path, d.Files.Exempt) {
			notes = append(notes, job.Notef(job.NoteFile, "%s, which the job wrote before the checkpoint, was lost with its node or allocation "+
				"(checkpoints hold only the files that it created in scratch space; --files-exempt names files that do not matter)", was.Path))
		}
	}
	return notes
}
