package cmdline

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/job"
)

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

// findSelf returns the path of the running program, without symbolic links.
func findSelf() (string, error) {
	exe, err := os.Executable()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(exe)
}

// FindProgram returns the path of a program of lampause that is installed next to this one.
//
// Expected errors: one with exit code job.ExitConfig, if it is not there.
func FindProgram(name string) (string, error) {
	exe, err := findSelf()
	if err != nil {
		return "", fmt.Errorf("find %s: %w", name, err)
	}
	path := filepath.Join(filepath.Dir(exe), name)
	if _, err := os.Stat(path); err != nil {
		return "", WithExit(job.ExitConfig, fmt.Errorf(
			"this command needs %s next to %s (%w): copy it there from the same build or release, or run go install ./cmd/... in its checkout", name, exe, errors.Unwrap(err)))
	}
	return path, nil
}
