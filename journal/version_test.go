package journal

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/record"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
)

func TestJournalVersions(t *testing.T) {
	for _, version := range []string{"absent", "1", "2", "3", "99"} {
		t.Run(version, func(t *testing.T) {
			top := t.TempDir()
			c := Config{Dirs: []string{filepath.Join(top, "work")}, Key: "key"}
			file, link := filepath.Join(top, "work", "file"), filepath.Join(top, record.PlacePrefix+c.Key, store.VersionLink)
			formattest.Write(t, file, "text")
			j, err := Open(c)
			formattest.Must(t, err)
			_, err = j.Begin(t.Context(), 1, 0, nil)
			formattest.Must(t, err, j.Unlink(At{Dir: unix.AT_FDCWD, Name: file}, 0), j.Close(), Keep(c, top))
			if text, err := os.Readlink(link); text != "3" {
				t.Fatalf("written version %q, %v", text, err)
			}
			formattest.Must(t, os.Remove(link))
			if version != "absent" {
				formattest.Must(t, os.Symlink(version, link))
			}
			if version == "99" {
				wantNewerRefused(t, c, top)
				return
			}
			j, err = Find(c)
			formattest.Must(t, err)
			_, err = j.Back(t.Context(), 1, "claim")
			formattest.Must(t, err, j.Close())
			if text, err := os.ReadFile(file); string(text) != "text" {
				t.Errorf("after playback: %q, %v", text, err)
			}
		})
	}
}

func wantNewerRefused(t *testing.T, c Config, top string) {
	t.Helper()
	before := progtest.Tree(t, top)
	alias := filepath.Join(t.TempDir(), "alias")
	formattest.Must(t, os.Symlink(c.Dirs[0], alias))
	_, errOpen := Open(c)
	_, errAlias := Open(Config{Dirs: []string{alias}, Key: c.Key})
	_, errFind := Find(c)
	_, _, errNeeded := Needed(c)
	for _, err := range []error{errOpen, errAlias, errFind, errNeeded, Keep(c, top), Unkeep(c, top), Remove(c)} {
		formattest.Names(t, err, record.PlacePrefix+c.Key)
	}
	if after := progtest.Tree(t, top); after != before {
		t.Errorf("changed:%s", progtest.Difference(before, after))
	}
}

func TestTriedVersion(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, record.TriedName)
	formattest.Write(t, path, formattest.Newer)
	formattest.Refused(t, path, func() error { return SetTried(dir, "test") }, func() error { return SetTried(dir, "") })
}
