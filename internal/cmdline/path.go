package cmdline

import "path/filepath"

// ResolvePath makes a path absolute and follows its links, as far as that is possible.
func ResolvePath(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}
