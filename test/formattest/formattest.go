// Package formattest checks how a package treats the versions of a file that it stores.
package formattest

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// Newer is a file of a version that no build reads.
const Newer = `{"version":99}`

// Must ends the test at an error.
func Must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Write replaces a file, and makes its directory if needed.
func Write(t *testing.T, path, text string) {
	t.Helper()
	Must(t, os.MkdirAll(filepath.Dir(path), 0o700), os.RemoveAll(path), os.WriteFile(path, []byte(text), 0o600))
}

// Versions takes a JSON file that this build has written, with version 1 under key. read has to
// return want, with and without that key. Then the file gets version 99 and fields of other types,
// and read has to refuse it. That file stays, for calls of Refused.
func Versions[T any](t *testing.T, path, key string, want T, read func() (T, error)) {
	t.Helper()
	current, err := os.ReadFile(path)
	var fields map[string]json.RawMessage
	Must(t, err, json.Unmarshal(current, &fields))
	if string(fields[key]) != "1" {
		t.Fatalf("%s has %s %q, want 1", path, key, fields[key])
	}
	delete(fields, key)
	absent, err := json.Marshal(fields)
	Must(t, err)
	for name, text := range map[string][]byte{"current": current, "absent": absent} {
		Write(t, path, string(text))
		if got, err := read(); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s, version %s: got %+v, %v; want %+v", path, name, got, err, want)
		}
	}
	for name := range fields {
		fields[name] = json.RawMessage("[[true]]")
	}
	fields[key] = json.RawMessage("99")
	newer, err := json.Marshal(fields)
	Must(t, err)
	Write(t, path, string(newer))
	Refused(t, path, func() error { _, err := read(); return err })
}

// Refused checks that each operation fails, names the file at path and its version 99, and leaves
// its bytes as they are.
func Refused(t *testing.T, path string, ops ...func() error) {
	t.Helper()
	before, err := os.ReadFile(path)
	Must(t, err)
	for i, op := range ops {
		Names(t, op(), filepath.Dir(path), filepath.Base(path))
		if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
			t.Fatalf("operation %d changed %s (%v)", i, path, err)
		}
	}
}

// Names checks that err is the refusal of version 99, and mentions all of names.
func Names(t *testing.T, err error, names ...string) {
	t.Helper()
	for _, want := range append([]string{"format version 99, this build reads up to", "use that release"}, names...) {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want one with %q", err, want)
		}
	}
}
