package scheduler

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/lampause/lampause/test/formattest"
)

func TestSinceVersions(t *testing.T) {
	c := Config{Dir: t.TempDir(), Since: Position{2, 5}}
	_, err := noteSince(&c)
	formattest.Must(t, err)
	path := filepath.Join(c.Dir, sinceFile)
	formattest.Versions(t, path, "version", c.Since, func() (Position, error) { return Since(c.Dir) })
	formattest.Refused(t, path, func() error { _, err := New(c); return err })
}

func TestSnapshotVersions(t *testing.T) {
	dir := t.TempDir()
	store, err := raft.NewFileSnapshotStore(dir, 1, io.Discard)
	formattest.Must(t, err)
	sink, err := store.Create(raft.SnapshotVersionMax, 5, 2, raft.Configuration{}, 1, nil)
	formattest.Must(t, err)
	formattest.Must(t, snapshot{&State{Index: 5}}.Persist(sink))
	path := filepath.Join(dir, "snapshots", sink.ID(), snapshotFile)
	formattest.Versions(t, path, "version", uint64(5), func() (uint64, error) {
		file, err := os.Open(path)
		formattest.Must(t, err)
		f := newFSM(zerolog.Nop())
		if err := f.Restore(file); err != nil {
			return 0, fmt.Errorf("%s: %w", filepath.Dir(path), err)
		}
		return f.state.Load().Index, nil
	})
	formattest.Refused(t, path, func() error { _, err := New(Config{Dir: dir}); return err })
}
