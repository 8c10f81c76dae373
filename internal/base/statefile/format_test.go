package statefile

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

func TestFormatCheck(t *testing.T) {
	for text, want := range map[string]error{
		``: nil, `7`: nil, `[{"version":3}]`: nil, `{}`: nil, `{"a":{"version":3}}`: nil, `{"vers`: nil,
		`{"version":1}`: nil, `{"version":2}`: nil, `{"version":"v3"}`: nil,
		`{"a":[], "version": 3 }`:             ErrNewer,
		"{\"version\":3}\n\x00binary":         ErrNewer,
		`{"version":99999999999999999999999}`: ErrNewer,
		`{"version":"v1","format_version":3}`: ErrNewer,
	} {
		if err := Format(2).Check("file", []byte(text)); !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", text, err, want)
		}
	}
}

func FuzzFormat(f *testing.F) {
	f.Add([]byte(`{}`))
	f.Add([]byte(`{"version":3,"a":"}"}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := Format(1).Check("file", data); err != nil && !errors.Is(err, ErrNewer) {
			t.Fatal(err)
		}
		text, err := json.Marshal(Format(2).Stamp(map[string]string{"data": string(data)}))
		if err != nil || Format(2).Check("file", text) != nil || Format(1).Check("file", text) == nil {
			t.Fatalf("%s is not of version 2: %v", text, err)
		}
	})
}

func TestFormatStamp(t *testing.T) {
	if text, err := json.Marshal(Format(2).Stamp(struct{}{})); err != nil || string(text) != `{"version":2}` {
		t.Errorf("empty object: %s, %v", text, err)
	}
	if text, err := json.Marshal(Format(2).Stamp([]int{1})); err == nil {
		t.Errorf("array: %s", text)
	}
}

func TestBootVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "boot")
	formattest.Write(t, path, "7\n")
	if n, err := Boot(path).Last(); err != nil || n != 7 {
		t.Errorf("boot %d, %v", n, err)
	}
	formattest.Write(t, path, formattest.Newer)
	formattest.Refused(t, path, func() error { _, err := Boot(path).AtLeast(9); return err })
}
