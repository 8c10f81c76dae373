package proc

import (
	"os"
	"strconv"
	"strings"
)

// OwnRoot returns the root directory that process pid has by chroot(2), as a path below
// Root; "" when it has none of its own.
//
// Expected errors: those of reading /proc.
func OwnRoot(pid int) (string, error) {
	dir, err := os.Readlink("/proc/" + strconv.Itoa(pid) + "/root")
	return strings.TrimSuffix(dir, "/"), err
}

// Root returns our way to the file tree of process pid. The paths that /proc tells of its
// files begin there, also when it has a root directory of its own: ".." leads us out of
// that, as it is not ours. So paths are appended to it, never joined.
// Source: path_resolution(7).
func Root(pid int) string {
	dir, _ := OwnRoot(pid) //nolint:errcheck // whoever takes the way gets the error
	return "/proc/" + strconv.Itoa(pid) + "/root" + strings.Repeat("/..", strings.Count(dir, "/"))
}
