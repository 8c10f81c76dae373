package pause

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// TestUndoneElsewhere: files that somebody else puts back are listed for him at the
// checkpoint, and are not judged by the rollback. One that the program removed, and that he
// has moved aside, belongs to the image.
func TestUndoneElsewhere(t *testing.T) {
	const script = `cd "$0" && exec 3>>log 4<>data 5<>gone 7>new 8>middle 9>middle && echo 1 >&7 && echo 1 >&8 && mv gone aside/1 && echo ready
while [ ! -e go ]; do :; done; exec 6>>later; echo changed >&6; : >on; while [ ! -e "$GATE" ]; do :; done`
	for _, undone := range []bool{true, false} {
		dir, err := filepath.EvalSymlinks(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(filepath.Join(dir, "aside"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "data"), []byte("as it was"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := start(t, "/bin/sh", "-c", script, dir)
		pod := New(Config{
			Job: 1, Node: "n1", Files: job.FilesUndo, Log: zerolog.New(zerolog.NewTestWriter(t)),
			Undone: func(path string) bool { return undone && strings.HasPrefix(path, dir) },
			Removed: func(path string) string {
				if name, ok := strings.CutPrefix(path, dir+"/aside/"); ok {
					return dir + "/" + name
				}
				return ""
			},
		})
		defer pod.Close() //nolint:errcheck // after a failure
		pod.SetRanks([]Rank{{PID: p.pid()}}, p.ext)
		images, err := image.OpenJob(t.TempDir(), 1)
		if err != nil {
			t.Fatal(err)
		}
		defer images.Close() //nolint:errcheck // read only
		if _, err := pod.Writers(); err == nil {
			t.Error("a list of files that may change at any moment")
		}
		ctx := testCtx(t)
		if _, err := capture(ctx, pod, 1); err != nil {
			t.Fatal(err)
		}
		keepEpoch(t, pod, images, 1)
		wantRemoved(t, images, dir+"/1")
		touch(t, dir, "go")
		await(t, "the program opens another file", func() bool { _, err := os.Stat(filepath.Join(dir, "on")); return err == nil })
		if err := os.WriteFile(filepath.Join(dir, "data"), []byte("otherwise"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(filepath.Join(dir, "go")); err != nil {
			t.Fatal(err)
		}
		notes := rollBack(t, pod, 1, 1).Notes
		if got := strings.Join(job.Texts(notes), "\n"); undone != (got == "") || !undone && (!strings.Contains(got, "data: it was overwritten") || !strings.Contains(got, "later was opened")) {
			t.Errorf("undone %t: %q", undone, got)
		}
		for _, n := range notes {
			if (n.Kind == job.NoteOverwritten) != strings.Contains(n.Text, "/data: ") {
				t.Errorf("kind of %v", n)
			}
		}
		if _, err := pod.Freeze(ctx, 2); err != nil {
			t.Fatal(err)
		}
		writers, err := pod.Writers()
		slices.SortFunc(writers, func(a, b Writer) int { return cmp.Compare(a.FD, b.FD) })
		want := []Writer{{PID: p.pid(), FD: 3, Append: true}, {PID: p.pid(), FD: 4, Update: true}, {PID: p.pid(), FD: 7}, {PID: p.pid(), FD: 8}, {PID: p.pid(), FD: 9, Update: true}}
		for i := range want {
			want[i].Lowest, want[i].Highest = want[i].FD, want[i].FD
		}
		if err != nil || !slices.Equal(writers, want) {
			t.Errorf("%v, %v, want %v", writers, err, want)
		}
		if err := pod.Abandon(ctx, 2); err != nil {
			t.Fatal(err)
		}
		touch(t, dir, "go")
		p.wait()
	}
}

// wantRemoved looks for a file without a name in the image of epoch 1.
func wantRemoved(t *testing.T, images *image.JobDir, path string) {
	t.Helper()
	r, err := images.Open(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close() //nolint:errcheck // read only
	if !slices.ContainsFunc(r.Manifest().Descriptions, func(d image.Description) bool {
		return d.Path == path && d.File != nil && d.File.Deleted && d.Object != 0
	}) {
		t.Errorf("the image has no file %s without a name", path)
	}
}

// TestMadeAnew: who puts files back made a directory and an empty file anew, which the
// program had open, and works in.
func TestMadeAnew(t *testing.T) {
	const script = `cd "$0/d" && exec 3>>"$0/lock" 4<. && echo ready
while [ ! -e "$0/go" ]; do :; done; echo 1 >&3; echo 2 >/proc/self/fd/4/here; pwd -P >&3; while [ ! -e "$0/end" ]; do :; done`
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	d, lock := filepath.Join(dir, "d"), filepath.Join(dir, "lock")
	if err := os.Mkdir(d, 0o700); err != nil {
		t.Fatal(err)
	}
	p := start(t, "/bin/sh", "-c", script, dir)
	pod := New(Config{
		Job: 1, Node: "n1", Files: job.FilesUndo, Log: zerolog.New(zerolog.NewTestWriter(t)),
		Undone: func(path string) bool { return strings.HasPrefix(path, dir) },
	})
	defer pod.Close() //nolint:errcheck // after a failure
	pod.SetRanks([]Rank{{PID: p.pid()}}, p.ext)
	images, err := image.OpenJob(t.TempDir(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer images.Close() //nolint:errcheck // read only
	if _, err := capture(testCtx(t), pod, 1); err != nil {
		t.Fatal(err)
	}
	keepEpoch(t, pod, images, 1)
	for n := range 2 {
		if err := errors.Join(os.RemoveAll(d), os.Remove(lock), os.Mkdir(d, 0o700), os.WriteFile(lock, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if notes := rollBack(t, pod, 1, uint64(n+1)).Notes; len(notes) > 0 {
			t.Errorf("%q", notes)
		}
	}
	touch(t, dir, "go")
	await(t, "the program has written", func() bool {
		text, err := os.ReadFile(lock)
		return err == nil && string(text) == "1\n"+d+"\n"
	})
	if text, err := os.ReadFile(filepath.Join(d, "here")); err != nil || string(text) != "2\n" {
		t.Errorf("in the open directory: %q %v", text, err)
	}
	touch(t, dir, "end")
	p.wait()
}
