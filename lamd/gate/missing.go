package gate

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// reasonFile says why a node has no way out. It is in the node's runtime directory.
const reasonFile = "no-way-out"

// RecordFailure notes why a node has no way out; nil if it has one.
func RecordFailure(nodeDir string, why error) error {
	path := filepath.Join(nodeDir, reasonFile)
	if why == nil {
		return os.RemoveAll(path)
	}
	return errors.Join(os.MkdirAll(nodeDir, 0o700), os.WriteFile(path, []byte(why.Error()), 0o600))
}

// AwaitMiss waits until a process tries to reach the outside from a node that has no way there, and returns the reason. Most
// jobs never try, and their users need no warning. It returns "" for any other node, and when ctx ends.
func AwaitMiss(ctx context.Context, nodeDir string) string {
	why, err := os.ReadFile(filepath.Join(nodeDir, reasonFile))
	if err != nil {
		return ""
	}
	before := procfs.CountUnrouted()
	for range wait.AlignedTicks(ctx, time.Second) {
		if procfs.CountUnrouted() > before {
			return string(why)
		}
	}
	return ""
}
