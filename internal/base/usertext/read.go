// Package usertext reads text files as people save them, and writes users' text so that
// terminals and shells take it for text.
package usertext

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MiB is the unit of size limits.
const MiB = 1 << 20

// ReadFile is Read for the file at path.
//
// Expected errors: *fs.PathError.
func ReadFile(path string, limit int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := Read(f, limit)
	if _, named := err.(*fs.PathError); err != nil && !named { //nolint:errorlint // Read wraps none
		err = &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, err
}

// ReadResult is ReadFile for the JSON results of benchmarks.
func ReadResult(path string) ([]byte, error) {
	text, err := ReadFile(path, 64*MiB)
	return []byte(text), err
}

// Read returns the text of r without a byte order mark, and with "\n" for every line end.
// UTF-16 becomes UTF-8. Bytes of other encodings stay, as they may be names of files.
//
// Expected errors: those of r; it has more than limit bytes, or is not text.
func Read(r io.Reader, limit int64) (string, error) {
	raw, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return "", err
	}
	if int64(len(raw)) > limit {
		return "", fmt.Errorf("larger than the limit of %d MiB; check that this is the right file", limit/MiB)
	}
	raw, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), bytes.TrimPrefix(raw, []byte(bom)))
	if err != nil {
		return "", fmt.Errorf("%w; save it as UTF-8", err)
	}
	text := strings.NewReplacer("\r\r\n", "\n", "\r\n", "\n", "\r", "\n").Replace(string(raw))
	text = strings.ReplaceAll(text, "\n"+bom, "\n") // files that were joined with cat
	if before, _, binary := strings.Cut(text, "\x00"); binary {
		return "", fmt.Errorf("line %d has a zero byte; save it as plain text in UTF-8", 1+strings.Count(before, "\n"))
	}
	return strings.TrimSuffix(text, dosEnd), nil
}

const (
	bom    = "\ufeff"
	dosEnd = "\x1a"
)
