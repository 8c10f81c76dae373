package mask

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestChooseLeavesTheUsersFiles(t *testing.T) {
	top := t.TempDir()
	for _, name := range []string{".lam/own/lock", "other/calls.json", "other/lock", "other/script/step.json", "mine/calls.json"} {
		if path := filepath.Join(top, name); errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)) != nil {
			t.Fatal("cannot make", name)
		}
	}
	for own, want := range map[string][]string{"/.lam/own": {top + "/.lam"}, "/own": {top + "/own", top + "/other"}} {
		if got := Choose(top+own, []string{top}); !slices.Equal(got, want) {
			t.Errorf("%s: %q", own, got)
		}
	}
}
