package sitetest

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

// Export is a directory of the user that hosts mount late, as an automounter does.
type Export struct {
	Source string // where the test reads and writes its files
	Path   string // where hosts see them; empty before Mount
}

// NewExport makes a directory that no host has mounted yet.
func (s *Site) NewExport(t testing.TB) Export {
	t.Helper()
	source, err := os.MkdirTemp(s.dir+"/exports", "")
	if err != nil {
		t.Fatal(err)
	}
	e := Export{Source: source, Path: filepath.Join(s.dir, "mnt", filepath.Base(source))}
	if err := os.Chown(e.Source, s.UID, s.GID); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(e.Path, 0o555); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(e.Path, unix.MNT_DETACH) }) // mounted here only if the test is on a host itself
	return e
}

// Mount mounts the directory on the host on which process pid runs. It needs root.
func (e Export) Mount(t testing.TB, pid int) {
	t.Helper()
	if err := run(t.Context(), "nsenter", "--target", strconv.Itoa(pid), "--mount", "mount", "-n", "--bind", e.Source, e.Path); err != nil {
		t.Fatal(err)
	}
}
