// Package startfiles notices changes to the code and inputs of a job that starts again because it has no
// checkpoint yet. Only a checkpoint sees what the processes have open, so this goes by the command line
// (Identify) and the working directory (Survey).
package startfiles

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/process/helper"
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
		if _, now := compare(ctx, f); now.Err == nil && utf8.ValidString(f.Path) { // JSON would garble the path
			f.Sum = now.Sum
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
	file, err := filever.Open(f.Path)
	if err != nil {
		return false
	}
	defer file.Close()
	return helper.IsProgram(file)
}

// compare says what has happened to f, and how it is now.
func compare(ctx context.Context, f job.StartFile) (filever.Verdict, filever.Version) {
	now := filever.At(f.Path, f.Size, image.Summer(ctx, f.Sampled))
	return filever.Compare(filever.Version{Size: f.Size, Mtime: f.Written, Sum: f.Sum, Whole: !f.Sampled}, now), now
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
	switch verdict, now := compare(ctx, f); {
	case verdict == filever.Same:
		return "", true
	case verdict == filever.Gone:
		return "was removed or renamed", true
	case verdict == filever.Changed:
		return "was changed", true
	case verdict == filever.Appended: // jobs may share a file of results
		return "was appended to", f.Code
	case now.Err != nil:
		return fmt.Sprintf("became unreadable (%v)", now.Err), false
	}
	return "was written or touched", false
}
