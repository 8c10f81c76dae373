package outside

import (
	"os"
	"path"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Includes reports whether a path is outside of the directories of Config.Dirs, and not exempt.
func Includes(all store.Volumes, name string) bool {
	return len(all) > 0 && path.IsAbs(name) && (!all.Concerns(name) || all.InOtherMount(path.Dir(name))) && !job.Exempt(name, all[0].Exempt)
}

// IsLogged reports whether changes at a path are logged, unless a followed tree covers it.
func IsLogged(all store.Volumes, name string) bool {
	return Includes(all, name) && !strings.HasSuffix(name, " (deleted)") && !vfs.IsSilly(path.Base(name)) && !aside.Disposable(name)
}

// inTempDir reports whether a file is in $TMPDIR, unless the job's own directory is there, too.
func (l Logs) inTempDir(name string) bool {
	dir := path.Clean(os.Getenv("TMPDIR"))
	return vfs.Below(name, dir) && !slices.ContainsFunc(l.v.ConfigDirs, func(d string) bool { return vfs.Below(d, dir) })
}
