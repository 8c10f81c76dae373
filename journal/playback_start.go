package journal

import (
	"crypto/sha256"
	"io"
	"os"
	"slices"
)

// resetToStart reports whether somebody has put a file back as it was at epoch 0, as a batch script does
// that prepares its files in every run. Nothing of the job's is in it then.
func (s *survey) resetToStart(id fileID) bool {
	f, here := s.present[id]
	if !here || s.layers[0].e.n != 0 {
		return false
	}
	e := s.layers[0].e
	if a, noted := s.layers[0].index.inodes[id]; !noted || a.size != f.stamp().Size {
		return false
	}
	if slices.ContainsFunc(s.layers, func(l *layer) bool { return l.e.has(record(blocks, id)) || l.e.has(record(losses, id)) }) {
		return false
	}
	if e.has(record(contents, id)) {
		was := headDigest(in(e.dir.fd, record(contents, id)), f.stamp().Size)
		return was != "" && was == headDigest(f.path, f.stamp().Size)
	}
	return !slices.ContainsFunc(s.layers, func(l *layer) bool { return l.e.has(record(contents, id)) }) // the job has only appended
}

// adoptRecreated is for a script that removes a file before it puts it back as it was at epoch 0: the new file
// takes over the records of the old one. It reports whether there was such a file; the survey is then out of date.
func (s *survey) adoptRecreated(found []conflict) (adopted bool, err error) {
	first := s.layers[0]
	for i := 1; i < len(found) && first.e.n == 0; i++ {
		now, old := found[i-1], found[i]
		f, here := s.present[now.id]
		size := first.index.inodes[old.id].size
		if !here || now.Path != old.Path || now.What != wasReplaced || old.What != wasRemoved || f.stamp().Size != size || first.e.hasBlocks(old.id) {
			continue
		}
		if was := headDigest(in(first.e.dir.fd, record(contents, old.id)), size); was != "" && was == headDigest(f.path, size) {
			if err := s.v.takeOver(old.id, now.id); err != nil {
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
