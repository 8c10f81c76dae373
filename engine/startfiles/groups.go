package startfiles

import (
	"context"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// groupTime bounds the search of GroupWarning.
const groupTime = 2 * time.Second

// GroupWarning returns a warning if the directory of a job, or something directly in it, belongs to a
// supplementary group of the user; otherwise "". Without privilege a user namespace maps the primary group
// only. Source: user_namespaces(7).
func GroupWarning(ctx context.Context, dir string) string {
	groups, _ := os.Getgroups() // none, then
	groups = slices.DeleteFunc(groups, func(g int) bool { return g == os.Getegid() })
	if len(groups) == 0 || os.Geteuid() == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, groupTime)
	defer cancel()
	found := collect(ctx, func(yield func(string) bool) { yield(groupWarning(dir, groups)) })
	if len(found) == 0 {
		return ""
	}
	return found[0]
}

func groupWarning(dir string, groups []int) string {
	paths := []string{dir}
	for _, e := range entries(dir, mostSurveyed) {
		paths = append(paths, filepath.Join(dir, e.Name()))
	}
	personal := groupOf(os.Getenv("HOME")) // a supplementary one under sg
	for _, path := range paths {
		gid := groupOf(path)
		if gid == personal || !slices.Contains(groups, gid) {
			continue
		}
		name, word := strconv.Itoa(gid), "GROUP"
		if g, err := user.LookupGroupId(name); err == nil {
			name, word = g.Name, g.Name
		}
		return fmt.Sprintf("%s belongs to your group %s, which some programs in the job see as nogroup: cp, rsync and tar keep it, "+
			"but Python's os.stat and tarfile do not; if that matters, start the job (and lam boot) with sg %s -c 'COMMAND'", path, name, word)
	}
	return ""
}

// groupOf returns the group of a file, -1 if it cannot be told.
func groupOf(path string) int {
	var st unix.Stat_t
	if unix.Fstatat(unix.AT_FDCWD, path, &st, unix.AT_NO_AUTOMOUNT) != nil {
		return -1
	}
	return int(st.Gid)
}
