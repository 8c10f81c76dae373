package statefile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// ErrNewer marks stored data of a version that this build does not read. Such data is neither
// damaged nor absent: callers must not overwrite, move or remove it, nor continue without it.
var ErrNewer = errors.New("written by a newer release of lampause")

// Format is the version of a stored format that this build writes, and the highest that it reads.
//
// A file states its version in the JSON object that it begins with, as the number "version", or
// "format_version" where that key has another meaning. Any other file is of version 1. So a format
// that is no JSON object in version 1 has to begin with one in later versions.
// docs/compatibility.md lists the formats.
type Format uint64

// CheckVersion refuses a version above f. name says where it was found.
//
// Expected errors: ErrNewer.
func (f Format) CheckVersion(name string, version uint64) error {
	if version <= uint64(f) {
		return nil
	}
	return fmt.Errorf("%s: %w (format version %d, this build reads up to %d); use that release or a later one", name, ErrNewer, version, f)
}

// Check refuses data of a newer version, whatever its other fields are. Damage is left for the
// caller's decoder to report.
//
// Expected errors: ErrNewer.
func (f Format) Check(name string, data []byte) error { return f.check(name, bytes.NewReader(data)) }

// CheckFile is Check for the file at path. It is no error if no regular file is there.
//
// Expected errors: ErrNewer; those of the file system.
func (f Format) CheckFile(path string) error {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return unlessMissing(err)
	}
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // it may be a FIFO by now
	if err != nil {
		return unlessMissing(err)
	}
	defer file.Close()
	return f.check(path, file)
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (f Format) check(name string, r io.Reader) error {
	var head struct {
		Version       json.RawMessage `json:"version"`
		FormatVersion json.RawMessage `json:"format_version"`
	}
	var unreadable *fs.PathError
	if err := json.NewDecoder(r).Decode(&head); errors.As(err, &unreadable) {
		return err
	}
	if head.FormatVersion != nil {
		head.Version = head.FormatVersion
	}
	version, _ := strconv.ParseUint(string(head.Version), 10, 64) // 0 without a number, the maximum on overflow
	return f.CheckVersion(name, version)
}

// Unmarshal decodes JSON into v, after checking its version. Errors begin with name.
//
// Expected errors: ErrNewer, and v is unchanged; those of json.Unmarshal.
func (f Format) Unmarshal(name string, data []byte, v any) error {
	if err := f.Check(name, data); err != nil {
		return err
	}
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// Load is Unmarshal for the file at path. It also returns the errors of Read.
func (f Format) Load(path string, v any) error {
	data, err := Read(path, Large)
	if err != nil {
		return err
	}
	return f.Unmarshal(path, data, v)
}

// Stamp returns a value that encodes as v does, with "version" added. v must encode as a JSON
// object without that key. Types that are also public or sent between processes thus need no field for it.
func (f Format) Stamp(v any) json.Marshaler { return stamped{f, v} }

type stamped struct {
	format Format
	value  any
}

// MarshalJSON implements json.Marshaler.
func (s stamped) MarshalJSON() ([]byte, error) {
	data, err := json.Marshal(s.value)
	if err != nil {
		return nil, err
	}
	fields, ok := bytes.CutPrefix(data, []byte("{"))
	if !ok {
		return nil, fmt.Errorf("%T is not a JSON object", s.value)
	}
	out := fmt.Appendf(nil, `{"version":%d`, s.format)
	if string(fields) != "}" {
		out = append(out, ',')
	}
	return append(out, fields...), nil
}

// Save is Replace with the version added to v, as by Stamp.
func (f Format) Save(path string, v any) error { return f.Replace(path, f.Stamp(v)) }

// Replace is ReplaceJSON, unless the file that is there has a newer version.
//
// Expected errors: ErrNewer; those of the file system.
func (f Format) Replace(path string, v any) error {
	if err := f.CheckFile(path); err != nil {
		return err
	}
	return ReplaceJSON(path, v)
}

// Remove removes the file at path, unless it has a newer version.
//
// Expected errors: ErrNewer; those of os.Remove.
func (f Format) Remove(path string) error {
	if err := f.CheckFile(path); err != nil {
		return err
	}
	return os.Remove(path)
}
