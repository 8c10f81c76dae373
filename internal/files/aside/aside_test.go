package aside

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/lampause/lampause/internal/base/statefile"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	must(t, err)
	return string(text)
}

// cut returns a store, and the change that cuts "+new" off a file.
func cut(t *testing.T) (*Store, Change) {
	dir := t.TempDir()
	name := filepath.Join(dir, "r\xe9sultat\n.txt")
	must(t, os.WriteFile(name, []byte("old+new"), 0o644))
	return &Store{Dir: filepath.Join(dir, Prefix+"x")}, Change{Path: name, Ranges: []Range{{3, 7}}, Do: func() error { return os.Truncate(name, 3) }}
}

func TestApply(t *testing.T) {
	for _, c := range []struct {
		writer     Writer
		limit      int64
		file, kept string
		unkept     error
	}{
		{Job, 0, "old", "", nil},
		{Unknown, 0, "old", "+new", nil},
		{Unknown, 3, "old+new", "", ErrLimit},
		{Other, 0, "old+new", "+new", nil},
		{Other, 3, "old+new", "", ErrLimit},
		{Overruled, 3, "old", "+new", nil},
	} {
		s, change := cut(t)
		s.Limit, change.Writer = c.limit, c.writer
		out, err := s.Apply(change)
		if c.writer == Unknown && errors.Is(err, ErrUnkept) {
			out.Unkept, err = err, nil
		}
		must(t, err)
		items, err := List(s.Dir)
		must(t, err)
		kept := ""
		for _, it := range items {
			if kept += read(t, it.File); it.Path != change.Path || it.Offset != 3 || it.Whole {
				t.Errorf("%+v: item %+v", c, it)
			}
		}
		if got := read(t, change.Path); got != c.file || kept != c.kept || !errors.Is(out.Unkept, c.unkept) {
			t.Errorf("%+v: file %q, kept %q, %+v", c, got, kept, out)
		}
	}
}

func TestOverruledNeedsACopy(t *testing.T) {
	s, change := cut(t)
	s.Dir, change.Writer = change.Path+"/no directory", Overruled
	if _, err := s.Apply(change); err == nil || read(t, change.Path) != "old+new" {
		t.Errorf("%v; the file has %q", err, read(t, change.Path))
	}
}

func TestRestoreOverwritesNothing(t *testing.T) {
	s, change := cut(t)
	name := change.Path
	remove := Change{Path: name, Removes: true, Do: func() error { return os.Remove(name) }}
	out, err := s.Apply(remove)
	must(t, err)
	if to, err := Restore(*out.Item, ""); err != nil || to != name {
		t.Fatal(to, err)
	}
	out, err = s.Apply(remove)
	must(t, errors.Join(err, os.WriteFile(name, []byte("other"), 0o644)))
	if _, err := Restore(*out.Item, name); !errors.Is(err, fs.ErrExist) {
		t.Error(err)
	}
	to, err := Restore(*out.Item, "")
	if must(t, err); read(t, to) != "old+new" || read(t, name) != "other" {
		t.Errorf("%q and %q", read(t, to), read(t, name))
	}
	if _, err := os.Stat(s.Dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the empty store: %v", err)
	}
}

func TestPrune(t *testing.T) {
	for final, want := range map[string]int{"old+new+more": 0, "old+NEW+more": 1, "old+ne": 1} {
		s, change := cut(t)
		_, err := s.Apply(change)
		must(t, errors.Join(err, os.WriteFile(change.Path, []byte(final), 0o644), Prune(s.Dir)))
		if items, err := List(s.Dir); err != nil || len(items) != want {
			t.Errorf("%q: %v, %v", final, items, err)
		}
	}
}

func TestNewerManifestStays(t *testing.T) {
	s, change := cut(t)
	out, err := s.Apply(change)
	must(t, err)
	must(t, os.WriteFile(out.Item.File+suffix, []byte(`{"version":2}`), 0o600))
	if err := Prune(s.Dir); !errors.Is(err, statefile.ErrNewer) || read(t, out.Item.File) != "+new" {
		t.Error(err)
	}
}

func TestPruneLinesInAnotherOrder(t *testing.T) {
	for final, want := range map[string]int{"00\nb\nc\na\n": 0, "a\n\nb\nb\n": 1} {
		s, change := cut(t)
		must(t, os.WriteFile(change.Path, []byte("00\na\nb\n"), 0o644))
		_, err := s.Apply(change)
		must(t, errors.Join(err, os.WriteFile(change.Path, []byte(final), 0o644), Prune(s.Dir)))
		if items, err := List(s.Dir); err != nil || len(items) != want {
			t.Errorf("%q: %v, %v", final, items, err)
		}
	}
}
