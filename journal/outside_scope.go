package journal

import (
	"os"
	"path"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/job"
)

// isOutside reports whether a path is outside of the directories of Config.Dirs, and not exempt.
func isOutside(all diskVolumes, name string) bool {
	return len(all) > 0 && path.IsAbs(name) && (!all.concerns(name) || all.inOtherMount(path.Dir(name))) && !job.Exempt(name, all[0].exempt)
}

// isLogged reports whether changes at a path are logged, unless a followed tree covers it.
func isLogged(all diskVolumes, name string) bool {
	return isOutside(all, name) && !strings.HasSuffix(name, " (deleted)") && !isSilly(path.Base(name)) && !aside.Disposable(name)
}

// inTempDir reports whether a file is in $TMPDIR, unless the job's own directory is there, too.
func (l outsideReader) inTempDir(name string) bool {
	dir := path.Clean(os.Getenv("TMPDIR"))
	return below(name, dir) && !slices.ContainsFunc(l.v.configDirs, func(d string) bool { return below(d, dir) })
}
