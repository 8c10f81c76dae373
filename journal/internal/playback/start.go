package playback

import (
	"crypto/sha256"
	"io"
	"os"
	"slices"

	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// resetToStart reports whether somebody has put a file back as it was at epoch 0, as a batch script does
// that prepares its files in every run. Nothing of the job's is in it then.
func (s *survey) resetToStart(id vfs.ID) bool {
	f, here := s.present[id]
	if !here || s.layers[0].e.N != 0 {
		return false
	}
	e := s.layers[0].e
	if a, noted := s.layers[0].index.Inodes[id]; !noted || a.Size != f.Stamp().Size {
		return false
	}
	if slices.ContainsFunc(s.layers, func(l *layer) bool {
		return l.e.Has(store.Record(store.Blocks, id)) || l.e.Has(store.Record(store.Losses, id))
	}) {
		return false
	}
	if e.Has(store.Record(store.Contents, id)) {
		was := headDigest(vfs.PathIn(e.Dir.FD, store.Record(store.Contents, id)), f.Stamp().Size)
		return was != "" && was == headDigest(f.path, f.Stamp().Size)
	}
	return !slices.ContainsFunc(s.layers, func(l *layer) bool { return l.e.Has(store.Record(store.Contents, id)) }) // the job has only appended
}

// adoptRecreated is for a script that removes a file before it puts it back as it was at epoch 0: the new file
// takes over the records of the old one. It reports whether there was such a file; the survey is then out of date.
func (s *survey) adoptRecreated(found []conflict) (adopted bool, err error) {
	first := s.layers[0]
	for i := 1; i < len(found) && first.e.N == 0; i++ {
		now, old := found[i-1], found[i]
		f, here := s.present[now.id]
		size := first.index.Inodes[old.id].Size
		if !here || now.Path != old.Path || now.What != planner.WasReplaced || old.What != planner.WasRemoved || f.Stamp().Size != size || first.e.HasBlocks(old.id) {
			continue
		}
		if was := headDigest(vfs.PathIn(first.e.Dir.FD, store.Record(store.Contents, old.id)), size); was != "" && was == headDigest(f.path, size) {
			if err := s.v.TakeOver(old.id, now.id); err != nil {
				return false, err
			}
			adopted = true
		}
	}
	return adopted, nil
}

// headDigest returns a hash of the first bytes of a file, "" if they cannot be read.
func headDigest(name string, size int64) string {
	f, err := os.Open(name)
	if err != nil {
		return ""
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.CopyN(h, f, size); err != nil {
		return ""
	}
	return string(h.Sum(nil))
}
