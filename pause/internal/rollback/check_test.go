package rollback

import (
	"errors"
	"strings"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/object"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
)

// TestMappedAndNotListed: when the descriptors of a process cannot be listed, that is the reason
// of the refusal, and not that it has closed a file.
func TestMappedAndNotListed(t *testing.T) {
	const nobody = 1 << 23 // above every limit of pids
	snap := &snapshot.Snapshot{
		Shared:  image.Manifest{Descriptions: []image.Description{{Kind: image.FDMemfd, Object: 1}}},
		Objects: []*object.Object{{Object: image.Object{Kind: image.ObjectMemfd}, Key: fdkind.FileKey{Dev: 1, Ino: 1}}},
		Procs:   []*snapshot.Process{{PID: nobody, Image: image.Process{FDs: []image.FD{{Num: 3, Desc: 1}}, Maps: []image.Mapping{{Object: 1}}}}},
	}
	lost := &losses{}
	checkMapped(snap, lost)
	if err := lost.err(); err == nil || strings.Contains(err.Error(), "has closed") || !strings.Contains(err.Error(), "descriptors cannot be read") {
		t.Error(err)
	}
}

func TestRefusalGivesEachReasonOnce(t *testing.T) {
	lost := &losses{}
	lost.add(0, errors.New("first"))
	lost.add(1, errors.New("second"))
	err := lost.refusal()
	if want := ErrLost.Error() + "\nrank 0: first\nrank 1: second"; err.Error() != want {
		t.Errorf("got %q, want %q", err, want)
	}
	if no := new(tree.Refusal); !errors.Is(err, ErrLost) || !errors.As(err, &no) || len(no.Obstacles) != 2 {
		t.Errorf("not a refusal of two lost ranks: %#v", err)
	}
}
