package journal

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A directory that the user renamed is rolled back where it is, by a node that had it open and by one that
// comes later. What has taken its name stays as it is.
func TestRenamedDirectory(t *testing.T) {
	for _, to := range []string{"renamed", "archive/work"} {
		for _, spare := range []bool{false, true} {
			r := newRig(t)
			r.create("log", "1\n")
			want := snapshot(t, r.dir)
			r.begin(1)
			r.add("log", "2\n")
			r.create("new", "new")
			now := filepath.Join(filepath.Dir(r.dir), to)
			r.ok(os.MkdirAll(filepath.Dir(now), 0o755))
			r.ok(os.Rename(r.dir, now))
			r.ok(os.Mkdir(r.dir, 0o755))
			r.ok(os.WriteFile(r.dir+"/log", []byte("of the next run\n"), 0o644))
			other := snapshot(t, r.dir)
			if spare {
				r.j = journalOf(t, r.dir)
			}
			if notes := r.back(1, "a"); len(notes) > 0 || !slices.Equal(RestoredDirs(r.j.Config), []string{r.dir, now}) {
				t.Errorf("%s, spare %v: notes %q, restored %q", to, spare, notes, RestoredDirs(r.j.Config))
			}
			same(t, want, snapshot(t, now))
			same(t, other, snapshot(t, r.dir))
		}
	}
}

func TestDirectoryMovedFarAway(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	r.create("result", "of the job")
	far := filepath.Join(filepath.Dir(r.dir), "a/b/c/d/e")
	r.ok(os.MkdirAll(far, 0o755))
	r.ok(os.Rename(r.dir, far+"/work"))
	if found, err := Conflicts(r.j.Config, 1); err != nil || len(found) != 1 || found[0].Path != r.dir {
		t.Errorf("conflicts: %v, %v", found, err)
	}
	r.ok(os.Mkdir(r.dir, 0o755))
	r.ok(os.WriteFile(r.dir+"/result", []byte("of the next run"), 0o644))
	other := snapshot(t, r.dir)
	r.j = journalOf(t, r.dir)
	if notes := r.back(1, "a"); !strings.Contains(strings.Join(notes, "\n"), r.dir+" was moved") {
		t.Errorf("notes: %q", notes)
	}
	same(t, other, snapshot(t, r.dir))
}

func TestPending(t *testing.T) {
	r := newRig(t)
	r.mkdir("d")
	r.mkdir("moved")
	want := map[string]bool{"d/patched": true, "d/removed": true, "moved/f": true, "d/of others": false, "d/untouched": false}
	for name := range want {
		r.create(name, "old")
	}
	r.begin(1)
	r.patch("d/patched", "x")
	r.begin(2)
	r.unlink("d/removed")
	r.rename("moved", "elsewhere")
	r.ok(os.Remove(r.dir + "/d/of others"))
	for name, pending := range want {
		if got := r.j.Pending(1, filepath.Join(r.dir, name)); got != pending {
			t.Errorf("%s: %v", name, got)
		}
	}
	if r.j.Pending(2, r.dir+"/d/patched") {
		t.Error("a change before the epoch counts")
	}
}
