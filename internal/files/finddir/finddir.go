// Package finddir looks for a directory that was renamed or moved. Without privilege a file cannot be
// opened by its handle, so a process that does not have the directory open has to search.
package finddir

import (
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	mostEntries = 50000 // directory entries that one search reads
	mostDirs    = 500   // directories that it lists
	mostSteps   = 3     // how many levels up or down these are from the former parent
)

// Near returns the path of the directory that was at old, or "" if it is not found. It searches the former
// parent first, then the directories around that on the same file system, except those of lampause.
// Paths are relative to root; is gets them with root in front, and recognises the directory.
func Near(root, old string, is func(path string) bool) string {
	type step struct {
		dir      string
		distance int
	}
	var first, st unix.Stat_t
	if unix.Stat(root+path.Dir(old), &first) != nil {
		return ""
	}
	queue, seen := []step{{path.Dir(old), 0}}, map[string]bool{}
	for left := mostEntries; len(queue) > 0 && left > 0 && len(seen) < mostDirs; queue = queue[1:] {
		at := queue[0]
		if seen[at.dir] || at.distance > mostSteps || unix.Stat(root+at.dir, &st) != nil || st.Dev != first.Dev {
			continue
		}
		seen[at.dir] = true
		queue = append(queue, step{path.Dir(at.dir), at.distance + 1})
		for _, e := range entries(root+at.dir, left) {
			if left--; !e.IsDir() || strings.HasPrefix(e.Name(), ".lampause") {
				continue
			}
			dir := path.Join(at.dir, e.Name())
			if is(root + dir) {
				return dir
			}
			queue = append(queue, step{dir, at.distance + 1})
		}
	}
	return ""
}

// entries returns what can be read of the first n entries of a directory.
func entries(dir string, n int) []os.DirEntry {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // read only
	all, _ := f.ReadDir(n)
	return all
}
