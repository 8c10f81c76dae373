package identity

import (
	"os"
	"testing"

	"github.com/lampause/lampause/internal/files/fileid"
)

func TestRecreatedClosedFileCountsAsRenumbered(t *testing.T) {
	was := fileid.Status{ID: fileid.ID{Dev: 1, Ino: 10}, Ctime: 1}
	for ino, want := range map[uint64]int{10: 0, 11: 1} {
		played := map[uint64][]fileid.Change{1: {{Was: was, Now: fileid.Status{ID: fileid.ID{Dev: 1, Ino: ino}, Ctime: 2}}}}
		got, err := Restored{Init: os.Getpid(), Record: &fileid.Record{}, Played: played}.Compare()
		if err != nil || !got.Needed || len(got.Renumbered) != want {
			t.Errorf("inode %d: needed: %v, renumbered: %q: %v", ino, got.Needed, got.Renumbered, err)
		}
	}
}
