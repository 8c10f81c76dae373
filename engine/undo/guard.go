package undo

import (
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/process"
)

// Guard tells the engine which files the last RollBack has dealt with, and where to set aside what it
// discards of the others.
func (d *Driver) Guard() process.Guard {
	g := process.Guard{Beside: true, AsideLimit: d.Files.AsideLimit}
	// Caches have no journal, but what the job is writing there gets its length back.
	g.Exempt = slices.DeleteFunc(slices.Clone(d.Files.Exempt), func(p string) bool { return slices.Contains(d.Files.Caches(), p) })
	for _, dir := range journal.AsideDirs(d.Files) {
		if unix.Access(filepath.Dir(dir), unix.W_OK) == nil {
			g.Aside = dir
			break
		}
	}
	if settled := d.settled.Load(); settled != nil && d.back.Load() && len(d.Files.Dirs) > 0 {
		g.Witnessed, g.Settled = true, *settled
	}
	return g
}
