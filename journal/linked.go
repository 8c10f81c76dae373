package journal

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// A job starts only after the search for links, hence these bounds.
const (
	mostSearched = 200  // directories
	mostEntries  = 5000 // of each
	mostFollowed = 500  // links
	mostLinked   = 16   // directories that are added
)

// withLinked returns dirs, followed by the directories that symbolic links in them lead to or into, as
// links to scratch space do. It adds only what can be covered, belongs to the user, and is not shared
// (job.SharedDir). Most links below a shared directory are not the job's: only those in the home directory
// itself count. dirs and home have no links.
func withLinked(dirs []string, home string) []string {
	var linked []string
	queue, followed := slices.Clone(dirs), 0
	for i := 0; i < min(len(queue), mostSearched); i++ {
		if queue[i] != home && job.SharedDir(queue[i], home) != "" {
			continue
		}
		for _, e := range someEntries(queue[i]) {
			name := filepath.Join(queue[i], e.Name())
			hidden := strings.HasPrefix(e.Name(), ".")
			if queue[i] == home && (hidden || e.IsDir()) {
				continue
			}
			if e.IsDir() && !hidden {
				queue = append(queue, name)
			}
			if e.Type() != fs.ModeSymlink || followed == mostFollowed || len(linked) == mostLinked {
				continue
			}
			followed++
			to := linkedDir(name)
			inside := func(d string) bool { return below(d, to) }
			if to == "" || job.Within(to, dirs) || job.Within(to, linked) || slices.ContainsFunc(dirs, inside) {
				continue
			}
			if job.SharedDir(to, home) == "" && !aside.Disposable(to) && canCover(to, dirs[0]) {
				linked = append(slices.DeleteFunc(linked, inside), to)
			}
		}
	}
	slices.Sort(linked)
	return slices.Concat(dirs, linked)
}

// someEntries returns none of a directory that cannot be read.
func someEntries(dir string) []fs.DirEntry {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	entries, _ := f.ReadDir(mostEntries)
	return entries
}

// linkedDir returns the directory that a link leads to, or that of the data file that it leads to, which
// need not exist yet; "" for anything else.
func linkedDir(link string) string {
	to, err := filepath.EvalSymlinks(link)
	if err != nil {
		if to, err = os.Readlink(link); err != nil {
			return ""
		}
		if !filepath.IsAbs(to) {
			to = filepath.Join(filepath.Dir(link), to)
		}
		dir, _ := filepath.EvalSymlinks(filepath.Dir(to))
		return dir
	}
	switch st, err := os.Stat(to); {
	case err != nil:
	case st.IsDir():
		return to
	case st.Mode().IsRegular() && st.Mode()&0o300 == 0o200:
		return filepath.Dir(to)
	}
	return ""
}

// canCover reports whether Open will accept a directory on every node that has the job's own.
func canCover(dir, own string) bool {
	var both [2]folder
	for i, name := range []string{dir, own} {
		d, err := openFolder(unix.AT_FDCWD, name)
		if err != nil {
			return false
		}
		defer d.close()
		both[i] = d
	}
	var st unix.Stat_t
	return unix.Stat(dir, &st) == nil && int(st.Uid) == os.Geteuid() && writable(dir) &&
		!job.Within(dir, []string{"/usr", "/etc"}) && tellsApart(both[0]) == nil && (isRemote(both[0]) || !isRemote(both[1]))
}
