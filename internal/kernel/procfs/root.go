package procfs

import (
	"os"
	"strings"
)

// OwnRoot returns the root directory that process pid has by chroot(2), as a path below
// Root; "" when it has none of its own.
//
// Expected errors: those of reading /proc.
func OwnRoot(pid int) (string, error) {
	dir, err := os.Readlink(Path(pid, "root"))
	return strings.TrimSuffix(dir, "/"), err
}

// Root returns the path by which we reach the file tree of process pid. The paths that /proc shows
// for its files are relative to it, even when the process has its own root directory: ".." takes
// us out of that directory, as it is not our root. So append paths to the result, never join them.
// Source: path_resolution(7).
func Root(pid int) string {
	dir, _ := OwnRoot(pid) //nolint:errcheck // whoever takes the way gets the error
	return Path(pid, "root") + strings.Repeat("/..", strings.Count(dir, "/"))
}
