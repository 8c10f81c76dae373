package solo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// temporary lists the directories that are local to each machine, as process pid sees them.
func temporary(pid int) ([]string, error) {
	dirs := []string{"/tmp", "/var/tmp", "/dev/shm"}
	env, err := procfs.Environ(pid)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ESRCH) {
		err = nil // the code that inspects the process reports it
	}
	for _, v := range env {
		if dir, ok := strings.CutPrefix(v, "TMPDIR="); ok && filepath.IsAbs(dir) && filepath.Clean(dir) != "/" {
			dirs = append(dirs, filepath.Clean(dir))
		}
	}
	return dirs, err
}

// localParents returns the parents of dirs that are on this machine's own disks. That of a batch program's $TMPDIR
// is the site's, which other variables may name, too.
func localParents(root string, dirs []string) (local []string) {
	for _, dir := range dirs {
		parent := filepath.Dir(dir)
		fd, err := unix.Open(root+parent, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			continue
		}
		if len(parent) > 1 && filesys.KindOf(fd).Local() {
			local = append(local, parent)
		}
		unix.Close(fd)
	}
	return local
}

// namespaceWith is StartNamespace for a program that has to find moved directories at their old paths.
func namespaceWith(ctx context.Context, moved workspace.MovedDirs, spec sandbox.Spec) (*sandbox.Sandbox, error) {
	if len(moved) == 0 {
		return StartNamespace(ctx, spec)
	}
	for _, d := range moved {
		spec.Binds = append(spec.Binds, sandbox.Bind{Source: d.New, Target: d.Old})
	}
	n, err := StartNamespace(ctx, spec, "TMPDIR="+moved[0].Old)
	if err != nil {
		return nil, fmt.Errorf("%w: the program's temporary directory: %w", image.ErrMismatch, err)
	}
	return n, nil
}
