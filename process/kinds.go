package process

import (
	"context"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// The names in this file are the public face of package fdkind, which has the details.

// ErrReplaced means that a path leads to a different file than at the epoch.
var ErrReplaced = fdkind.ErrReplaced

// OpenNoted opens a file of the tree root by the path that the checkpoint noted, following no symbolic link.
func OpenNoted(root, path string, flags int, mode uint32) (int, error) {
	return fdkind.OpenNoted(root, path, flags, mode)
}

// OpenSame is OpenNoted for the very file that f describes; any other yields ErrReplaced.
func OpenSame(root string, f *image.FileState, flags int) (int, error) {
	return fdkind.OpenSame(root, f, flags)
}

// RestoreQueues changes the POSIX message queues of f's IPC namespace to those of want, before Make.
func (x *Descriptions) RestoreQueues(ctx context.Context, f *ptrace.Frozen, want []image.Queue) error {
	return x.restorer().RestoreQueues(ctx, f, want)
}

// RestoreDeleted finds the deleted entries of want in the frozen processes live, or recreates them in the
// file tree root, before Make and EnterDeleted.
func (x *Descriptions) RestoreDeleted(root string, want []image.DeletedEntry, live []int) error {
	return x.restorer().RestoreDeleted(root, want, live)
}

// EnterDeleted restores the working directory of process p if that directory is deleted.
func (x *Descriptions) EnterDeleted(ctx context.Context, f *ptrace.Frozen, p *image.Process) error {
	return x.restorer().EnterDeleted(ctx, f, p)
}
