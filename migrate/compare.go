package migrate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/filever"
)

// change is what has happened to an input since the epoch. It completes a sentence that begins with the path.
type change string

const (
	unchanged change = "" // also a copy, or the same file with more at its end
	removed   change = "was removed or renamed"
	replaced  change = "was replaced"
	extended  change = "was replaced by a longer file" // that begins with the same contents
	modified  change = "was changed"
	unproven  change = "is a copy that is too large to have been compared in full"
)

// compare finds out what has happened to an input, and describes the regular file at its path in the tree root.
func compare(ctx context.Context, root string, in *image.Input) (what change, now image.MappedFile, err error) {
	fd, err := image.OpenPath(root, in.Path, unix.O_PATH, 0)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return removed, now, nil
	}
	if err != nil {
		return unchanged, now, err
	}
	defer func() { _ = unix.Close(fd) }() // O_PATH
	at := "/proc/self/fd/" + strconv.Itoa(fd)
	var st unix.Stat_t
	askServer := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &unix.Statx_t{})
	birth, err := image.Birth(at)
	if err := errors.Join(askServer, err, unix.Fstat(fd, &st)); err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return removed, now, err
	}
	now = image.MappedFile{Path: in.Path, Dev: st.Dev, Ino: st.Ino, Birth: birth, Size: st.Size, Written: st.Mtim.Nano()}
	same := now.Ino == in.Ino && birth == in.Birth // device numbers of network file systems differ between nodes
	// Changes in place to what the job can write are the business of the journal and of the file policy.
	if same && (in.Writable && !in.Private || in.SameVersion(&st) && st.Ctim.Nano() == in.Changed) {
		return unchanged, now, nil
	}
	if what = replaced; same {
		what = modified
	}
	if sampled := in.Sum == 0 && in.Changed != 0; now.Size < in.Size || in.Code && now.Size != in.Size || same && sampled { // samples prove nothing
		return what, now, nil
	}
	verdict, err := compareContents(ctx, at, in, &now)
	switch {
	case err != nil, verdict == filever.Changed:
		return what, now, err
	case verdict == filever.Same, now.Size > in.Size && same: // images of earlier releases have no checksums
		what = unchanged
	case verdict == filever.Appended:
		what = extended
	case in.Sample != 0 && in.Dir != "" && !same:
		if dir, err := image.Birth(root + filepath.Dir(in.Path)); err == nil && dir != in.Dir {
			what = unproven
		}
	}
	return what, now, nil
}

// compareContents goes by the checksums that are known of an input. The file at path is at least as long.
func compareContents(ctx context.Context, path string, in *image.Input, file *image.MappedFile) (filever.Verdict, error) {
	then := filever.Version{Size: in.Size, Mtime: in.Written, Whole: in.Sum != 0}
	now := filever.Version{Size: file.Size, Mtime: file.Written}
	if in.Sample != 0 {
		then.Sum = fmt.Sprint(in.Sample, in.Sum)
		now = filever.At(path, in.Size, func(f *os.File, size int64) (string, error) {
			sum := in.Sum
			sample, err := image.SumFile(int(f.Fd()), size, false)
			if err == nil && sample == in.Sample && then.Whole {
				sum, err = new(image.InputSum).Continue(ctx, f, size)
			}
			return fmt.Sprint(sample, sum), err
		})
	}
	return filever.Compare(then, now), now.Err
}
