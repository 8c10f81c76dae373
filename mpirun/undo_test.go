package mpirun

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

// Working directories are covered by themselves, others only by name.
func TestCover(t *testing.T) {
	top := real(t.TempDir())
	for _, d := range []string{"home/u/run/sub", "data"} {
		if err := os.MkdirAll(filepath.Join(top, d), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("home/u/run", filepath.Join(top, "link")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		dir, more string // working directories of two programs
		args      string
		want      string
		left      string // part of the line for each that is not covered
	}{
		{"home/u/run", "", "", "home/u/run", ""},
		{"home/u/run", "home/u/run/sub", "", "home/u/run", ""},
		{"link", "data", "", "data home/u/run", ""},
		{"home/u/run", "", "--files-dir ../../../data --files-dir .", "data home/u/run", ""},
		{"home/u", "", "", "home/u", ""},
		{"home/u", "", "--files-dir .", "home/u", ""},
		{"home", "data", "", "data home", ""},
		{"home/u/run", "", "--files save --files-dir .", "", "--files-dir has no effect"},
		{"home/u", "", "--files truncate", "", ""},
	} {
		o, err := parse(append(strings.Fields(c.args), "prog"), nil)
		if err != nil {
			t.Fatal(err)
		}
		p := Process{Dir: filepath.Join(top, c.dir), Environ: []string{"HOME=" + filepath.Join(top, "home/u")}}
		spec := job.Spec{Files: o.files, Ranks: 2, Argv: []string{"/prog"}, Dir: p.Dir}
		if c.more != "" {
			spec.More = []job.Program{{Ranks: 1, Argv: []string{"/prog"}, Dir: filepath.Join(top, c.more)}}
		}
		left, err := p.cover(o, &spec)
		var want []string
		for _, d := range strings.Fields(c.want) {
			want = append(want, filepath.Join(top, d))
		}
		if err != nil || !slices.Equal(spec.FilesDirs, want) || (spec.FilesKey == "") != (want == nil) {
			t.Errorf("%+v: %v, covers %q with key %q", c, err, spec.FilesDirs, spec.FilesKey)
		}
		if text := strings.Join(left, "\n"); !strings.Contains(text, c.left) || c.left == "" && text != "" {
			t.Errorf("%+v: says %q", c, text)
		}
	}
	for dir, want := range map[string]bool{"/": true, "/tmp": true, "/var/tmp": true, "/dev/shm": true, "/tmp/x": false, "/data": false} {
		if got := job.SharedDir(dir, "/home/u"); (got != "") != want {
			t.Errorf("%s: %q", dir, got)
		}
	}
	o, _ := parse([]string{"--files-dir", "nowhere", "prog"}, nil)
	if _, err := (Process{Dir: top}).cover(o, &job.Spec{Files: o.files}); err == nil || !strings.Contains(err.Error(), "--files-dir nowhere: not a directory") {
		t.Error(err)
	}
}
