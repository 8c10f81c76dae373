package inputs

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestEdited: only a change of bytes that the epoch had matters, wherever the reader was.
func TestEdited(t *testing.T) {
	for _, c := range []struct {
		offset int64
		now    string
		want   []job.NoteKind
	}{
		{2, "abcdef", nil},
		{2, "abcdefgh", nil},
		{2, "abcXef", []job.NoteKind{job.NoteFile}},
		{2, "abc", []job.NoteKind{job.NoteFile}},
		{6, "abcXef", []job.NoteKind{job.NoteFile}},
	} {
		path := filepath.Join(t.TempDir(), "input")
		must(t, os.WriteFile(path, []byte("abcdef"), 0o600))
		must(t, os.Chtimes(path, time.Time{}, time.Unix(1e9, 0)))
		file, err := image.IdentifyFile(path)
		must(t, err)
		m := &image.Manifest{Descriptions: []image.Description{
			{Kind: image.FDFile, Path: path, File: &image.FileState{MappedFile: file, Mode: unix.S_IFREG, Offset: c.offset}},
		}}
		must(t, new(Cache).Record(t.Context(), "", m, nil))
		must(t, os.WriteFile(path, []byte(c.now), 0o600))
		var got []job.NoteKind
		for _, n := range Edited(t.Context(), "", HeldBy(m), nil) {
			got = append(got, n.Kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// TestEndedWhileWritten: the files of a process are known also when it ends while they are looked
// at. They were taken for replaced ones.
func TestEndedWhileWritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lib")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 200 {
		cmd := exec.CommandContext(t.Context(), "true")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- cmd.Wait() }()
		for len(ended) == 0 {
			if _, err := new(Cache).get(procfs.Root(cmd.Process.Pid), path); err != nil {
				t.Fatal(err)
			}
		}
	}
}
