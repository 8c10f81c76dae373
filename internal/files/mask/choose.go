package mask

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/job"
)

// mostJobs bounds the masks in a directory that the user has named.
const mostJobs = 256

// Choose returns what to mask for the job that is stored in the directory own. That is all of .lam. A directory
// of another name may hold the user's files, now or later, so only the jobs in it are masked: own, and
// the others if they are in covered, the script's directories.
func Choose(own string, covered []string) []string {
	top := filepath.Dir(own)
	target, err := filepath.EvalSymlinks(top)
	if filepath.Base(top) == ".lam" && filepath.Base(target) == ".lam" {
		return []string{top}
	}
	dirs := []string{own}
	if err != nil || !job.Within(target, covered) {
		return dirs
	}
	entries, _ := os.ReadDir(top) // users may share it
	for _, e := range slices.Backward(entries) {
		dir := filepath.Join(top, e.Name())
		if e.IsDir() && dir != own && len(dirs) < mostJobs && isJob(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// isJob reports whether dir has all that the ledger of a batch job has.
func isJob(dir string) bool {
	return !slices.ContainsFunc([]string{"calls.json", "lock", "*/step.json"}, func(pattern string) bool {
		found, _ := fs.Glob(os.DirFS(dir), pattern) // it is well-formed
		return len(found) == 0
	})
}
