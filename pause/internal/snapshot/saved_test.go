package snapshot

import (
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/process/fdkind"
)

// TestKeepFilesAbsent: each journal that is not there is noted, whatever the
// inode numbers of the databases are.
func TestKeepFilesAbsent(t *testing.T) {
	dir := t.TempDir()
	ft := &fdtable.Table{}
	var want, got []string
	for i := range uint64(12) {
		d := &fdkind.Description{}
		d.Kind, d.Path, d.File = image.FDFile, filepath.Join(dir, string(rune('a'+i))), &image.FileState{}
		d.Flags = unix.O_RDWR
		o := &fdkind.Descriptor{}
		o.Stat.Dev, o.Stat.Ino, o.Stat.Mode = 1, 100+i, unix.S_IFREG|0o600
		d.Holders = []*fdkind.Descriptor{o}
		ft.Descs = append(ft.Descs, d)
		for _, s := range journals() {
			want = append(want, d.Path+s)
		}
	}
	seen := map[fdkind.FileKey]int{}
	err := keepFiles(ft, "", func(k fdkind.FileKey, o image.Object) int {
		if seen[k] == 0 {
			seen[k] = len(seen) + 1
			if o.Kind == image.ObjectAbsent {
				got = append(got, o.Name)
			}
		}
		return seen[k]
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%d of %d absent journals noted, %v", len(got), len(want), err)
	}
}
