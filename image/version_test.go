package image

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestNewerManifest: a field that this release does not know is refused by name, however deep it is.
func TestNewerManifest(t *testing.T) {
	d := testDir(t)
	path := filepath.Join(writeTest(t, d, testID, Options{}, 1).Dir, ManifestName)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b = []byte(strings.Replace(string(b), `"clear_tid"`, `"newer_one"`, 1))
	sum := manifestSum(b)
	copy(b[40:], sum[:])
	writeOver(t, path, b)
	if err := fullCheck(d, testID); !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), `"newer_one"`) {
		t.Error(err)
	}
}

func TestDecode(t *testing.T) {
	for text, want := range map[string]error{
		`{"job":1}`: nil, "{} \n": nil,
		`{"job":1,"more":2}`: ErrVersion,
		`{"job":"x"}`:        ErrCorrupt, `{}{}`: ErrCorrupt, `{"more":2`: ErrCorrupt, ``: ErrCorrupt,
	} {
		if err := Decode("identity", []byte(text), new(Identity)); !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", text, err, want)
		}
	}
}

func TestVersionsThatAreRead(t *testing.T) {
	for v, want := range map[int]error{1: ErrVersion, 2: nil, Version: nil, Version + 1: ErrVersion} {
		if err := checkVersion("manifest", v); !errors.Is(err, want) {
			t.Errorf("version %d: %v, want %v", v, err, want)
		}
	}
}
