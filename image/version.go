package image

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/lampause/lampause/internal/base/statefile"
)

const (
	// Version of the format that this package writes. A new field needs no new version, because
	// Decode refuses what it does not know; a new meaning of an old field does.
	Version = 4

	// oldestVersion is the oldest format that is read. It must not rise: programs outlive an
	// upgrade, and a test restarts images of the release before (batch/internal/proctool). Version 3
	// differs from it only by its number, which keeps out the programs that ignored unknown fields.
	// Version 4 has another digest for page files: see digest.go.
	oldestVersion = 2
)

// usedFormat is the version of the file that holds the highest removed epoch.
const usedFormat statefile.Format = 1

// checkVersion refuses a format version that this program does not read.
func checkVersion(what string, v int) error {
	if v >= oldestVersion && v <= Version {
		return nil
	}
	if v > Version {
		return fmt.Errorf("%w: %w", ErrVersion, statefile.Format(Version).CheckVersion(what, uint64(v)))
	}
	return fmt.Errorf("%w: %s of version %d; this program reads versions %d to %d", ErrVersion, what, v, oldestVersion, Version)
}

// Unknown refuses a part of an image that a newer release has written, such as `socket option "x"`.
// A restore that left it out would be silently wrong.
func Unknown(format string, a ...any) error {
	return fmt.Errorf("%w: it needs a newer lam: %s", ErrVersion, fmt.Sprintf(format, a...))
}

// Decode parses JSON that is stored in an image, and refuses fields that v does not have. So a
// field must stay in its type for as long as images with it are read. what names the text in errors.
//
// Expected errors: ErrVersion, naming the field; ErrCorrupt.
func Decode(what string, text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	strict := d.Decode(v)
	if strict == nil && d.InputOffset() == int64(len(text)) {
		return nil
	}
	// The error for an unknown field has no type: it is the one that lenient parsing does not give.
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrCorrupt, what, err)
	}
	if strict != nil {
		return Unknown("%s: %v", what, strict)
	}
	return nil // white space at the end
}
