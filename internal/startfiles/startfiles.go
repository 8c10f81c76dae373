// Package startfiles notices changes to the code and inputs of a job that starts again because it has no
// checkpoint yet. Only a checkpoint sees what the processes have open, so this goes by the command line
// (Identify) and the working directory (Survey).
package startfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/state/helper"
	"github.com/lampause/lampause/job"
)

// mostRead bounds the bytes that are read in full before a job starts. Further files are sampled.
const mostRead = 256 << 20

// Identify describes the user's files that the command lines name, the programs that scripts among them name,
// and the libraries of all programs. Files that cannot be read are left out.
func Identify(ctx context.Context, programs ...job.Program) (files []job.StartFile) {
	found := finder{seen: map[string]bool{}}
	for _, p := range programs {
		found.commandLine(p)
	}
	slices.SortStableFunc(found.files, func(a, b job.StartFile) int { return cmp.Compare(a.Size, b.Size) })
	var read int64
	for _, f := range slices.DeleteFunc(found.files, isLampause) {
		read += f.Size
		f.Sampled = read > mostRead
		var err error
		if f.Sum, _, err = sum(ctx, f); err == nil && utf8.ValidString(f.Path) { // JSON would garble the path
			files = append(files, f)
		}
	}
	return files
}

// isLampause reports whether f is now one of our own programs. A job may start again with any build of them.
// Release c984175b has listed them.
func isLampause(f job.StartFile) bool {
	if !f.Code {
		return false
	}
	file, _, err := open(f.Path)
	if err != nil {
		return false
	}
	defer file.Close()
	return helper.IsProgram(file)
}

// sum returns the checksum of the first f.Size bytes at f.Path; "" if there are fewer.
func sum(ctx context.Context, f job.StartFile) (string, os.FileInfo, error) {
	file, st, err := open(f.Path)
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = file.Close() }() // read only
	var n uint64
	switch {
	case st.Size() < f.Size:
		return "", st, nil
	case f.Sampled:
		n, err = image.SumFile(int(file.Fd()), f.Size, false)
	default:
		n, err = new(image.InputSum).Continue(ctx, file, f.Size)
	}
	return fmt.Sprintf("%016x", n), st, err
}

// Compare checks files after the directories rolledBack were rolled back to the start of the job. Conflicts are
// certain changes by others, with which the job must not start. Notes name the files that may just as well be
// output of the job, or unchanged. exempt has patterns for job.Exempt.
func Compare(ctx context.Context, files []job.StartFile, rolledBack, exempt []string) (conflicts []job.Conflict, notes []job.Note) {
	for _, f := range files {
		at := resolved(f.Path)
		if job.Exempt(at, exempt) || job.Exempt(f.Path, exempt) || isLampause(f) {
			continue
		}
		switch what, certain := change(ctx, f); {
		case what == "":
		case certain && (f.Code || job.Within(at, rolledBack)):
			conflicts = append(conflicts, job.Conflict{Path: f.Path, What: what + " since the job started"})
		default:
			notes = append(notes, job.Notef(job.NoteFile, "%s %s before the first checkpoint, and the job started again with it as it is", f.Path, what))
		}
	}
	return conflicts, notes
}

// change completes a sentence that begins with the path; "" if the file has the contents that it had.
func change(ctx context.Context, f job.StartFile) (what string, certain bool) {
	now, st, err := sum(ctx, f)
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, unix.ENOTDIR):
		return "was removed or renamed", true
	case err != nil:
		return fmt.Sprintf("became unreadable (%v)", err), false
	case now != f.Sum:
		return "was changed", true
	case st.Size() > f.Size: // jobs may share a file of results
		return "was appended to", f.Code
	case f.Sampled && st.ModTime().UnixNano() != f.Written:
		return "was written or touched", false
	}
	return "", true
}
