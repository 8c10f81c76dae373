package undo

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/formattest"
)

func TestLostFileAmongManyThatStay(t *testing.T) {
	top := t.TempDir()
	lost := top + "/scratch/job/table"
	paths := []string{lost}
	for i := range 2 * mostSamples {
		paths = append(paths, fmt.Sprintf("%s/home/run%d/out", top, i))
	}
	slices.Sort(paths)
	for _, path := range paths {
		formattest.Must(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("data"), 0o600))
	}
	files, left := sample("", interleave(paths, 0), nil)
	if slices.Sort(left); !slices.Equal(left, paths) {
		t.Errorf("candidates %q, want %q", left, paths)
	}
	formattest.Must(t, os.RemoveAll(top+"/scratch"))
	if notes := new(Driver).InheritOutside(files); len(notes) != 1 || !strings.HasPrefix(notes[0].Text, lost) {
		t.Errorf("notes %v, want one on %s", notes, lost)
	}
}
