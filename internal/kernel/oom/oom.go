// Package oom keeps the processes that only hold a copy of a job's memory from harming the job when memory runs out.
// Their owners watch the free memory and end them in time; this is for when the kernel is faster.
package oom

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// MarkExpendable has the kernel kill a process before any other, except in a batch job. Slurm fails a job of which any
// process was killed so, and the mark would also draw the kill that a neighbour has earned.
func MarkExpendable(pid int) {
	if !job.InBatchJob(os.Getenv) {
		_ = os.WriteFile(procfs.Path(pid, "oom_score_adj"), []byte("1000"), 0) // else the kernel picks by size
	}
}

// ErrGroup refuses a copy whose kill would be that of the job.
var ErrGroup = errors.New("the job's control group is killed as a whole if memory runs out (memory.oom.group)")

// CheckGroup returns ErrGroup if that holds for this process. root has /proc and the control groups.
func CheckGroup(root fs.FS) error {
	for _, g := range procfs.OwnCgroups(root, "memory") {
		for dir := g.Dir; g.Unified; dir = path.Dir(dir) {
			if text, _ := fs.ReadFile(root, path.Join(dir, "memory.oom.group")); slices.Contains(text, '1') {
				return ErrGroup
			}
			if dir == g.Top {
				break
			}
		}
	}
	return nil
}
