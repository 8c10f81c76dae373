package script

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// Sizes of scripts, in bytes. Source: max_script_size in slurm.conf(5).
const (
	usualScript   = 4 << 20   // Slurm's default limit; of a larger script, only so much is looked at
	largestScript = 512 << 20 // the highest limit that a site can set
)

// readHead reads a script, or the beginning of a large one that lam sbatch has not sealed. The rest of that is left to
// its interpreter: it is the payload of a self-extracting archive as a rule.
func readHead(path string) (text string, whole bool, _ error) {
	f, err := statefile.Open(path, os.O_RDONLY, math.MaxInt64)
	if err != nil {
		return "", false, err
	}
	defer func() { _ = f.Close() }() // read only
	st, err := f.Stat()
	if err != nil {
		return "", false, err
	}
	limit := int64(usualScript)
	if size := st.Size(); size > usualScript && size <= largestScript {
		tail, _ := io.ReadAll(io.NewSectionReader(f, size-usualScript, usualScript)) // then it is not sealed
		if bytes.Contains(tail, []byte(trailer)) {
			limit = size
		}
	}
	data, err := io.ReadAll(io.LimitReader(f, limit))
	return string(data), st.Size() <= limit, err
}

// skipsPayload matches what keeps a shell from executing the rest of its file.
var skipsPayload = regexp.MustCompile(`\b(exit|exec)\b|<<`)

// checkHead refuses a large file whose beginning is not that of a script.
func (s *Script) checkHead() error {
	text, _, _ := strings.Cut(s.text, "\x00")
	named := len(s.interpreter) > 0 || strings.HasPrefix(text, "#!")
	if s.whole || len(commands(text)) > 0 && (named || skipsPayload.MatchString(text)) {
		return nil
	}
	return refuse(s.path, "is large, and does not begin like a script")
}

// sameCommands reports whether the script at path has the commands of s, as far as both were read.
//
// Expected errors: those of reading.
func (s *Script) sameCommands(path string) (bool, error) {
	text, whole, err := readHead(path)
	old, now := commands(text), commands(s.text)
	if !whole || !s.whole { // the last line is cut
		n := max(0, min(len(old), len(now))-1)
		old, now = old[:n], now[:n]
	}
	return slices.Equal(old, now), err
}

// refuse treats a file like a mistake in the command line.
func refuse(name, why string) error {
	return &apierror.Exit{Code: job.ExitUsage, Err: fmt.Errorf("%s %s; check that this is the right file", name, why)}
}

const tooLarge = "is larger than any batch script that Slurm accepts"

// readSubmitted reads a script for sbatch, which may come from a pipe. It stops once sbatch is sure to refuse it.
func readSubmitted(r io.Reader, name string) (string, error) {
	var parts []string
	for len(parts) <= largestScript/usualScript {
		part, err := io.ReadAll(io.LimitReader(r, usualScript))
		if err != nil {
			return "", err
		}
		if parts = append(parts, string(part)); len(part) < usualScript {
			return strings.Join(parts, ""), nil
		}
		if !strings.HasPrefix(parts[0], "#!") || bytes.IndexByte(part, 0) >= 0 {
			return "", refuse(name, "is large, and no text that begins with #!")
		}
	}
	return "", refuse(name, tooLarge)
}

// readSubmittedFile is readSubmitted for an open file.
func readSubmittedFile(f *os.File) (string, error) {
	if st, err := f.Stat(); err == nil && st.Size() > largestScript {
		return "", refuse(f.Name(), tooLarge)
	}
	return readSubmitted(f, f.Name())
}
