package fdtable

import (
	"context"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
)

// A program may have the same file open very often. The ranks stand still while
// its descriptors are told apart, so each may cost only a few comparisons; and
// the walk ends when its time is over.
func TestManyDescriptorsOfAFile(t *testing.T) {
	const files, dups = 500, 100
	var open []*os.File
	for range files {
		f, err := os.Open("/dev/null")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }() // read only
		open = append(open, f)
	}
	open = append(open, open[:dups]...) // the same descriptions again
	procs := []*tree.Process{frozenWith(t, open...)}
	compared := 0
	sys := kernel.New(func(op string, _ int) unix.Errno {
		if op == "kcmp" {
			compared++
		}
		return 0
	})
	table, err := Scan(t.Context(), Options{Options: fdkind.Options{Sys: sys}}, procs, &tree.Obstacles{})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	if most := 12 * (files + dups); compared > most {
		t.Errorf("%d comparisons, want %d at the most", compared, most)
	}
	seen := map[int]int{} // description by descriptor
	for _, o := range table.Files {
		seen[o.Num] = o.Desc
	}
	const first = 3 // of the extra files
	different := map[int]bool{}
	for i := range files {
		different[seen[first+i]] = true
		if i < dups && seen[first+i] != seen[first+files+i] {
			t.Errorf("descriptor %d is taken for another file than its duplicate", first+i)
		}
	}
	if len(different) != files || different[0] {
		t.Errorf("%d descriptions of %d", len(different), files)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Scan(ctx, Options{Options: fdkind.Options{Sys: sys}}, procs, &tree.Obstacles{}); !errors.Is(err, context.Canceled) {
		t.Errorf("after its time: %v", err)
	}
}
