package pause

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/pause/internal/tree"
)

// A program may have the same file open very often. The ranks stand still while
// its descriptors are told apart, so each may cost only a few comparisons; and
// the walk ends when its time is over.
func TestManyDescriptorsOfAFile(t *testing.T) {
	const files, dups = 500, 100
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	for range files {
		f, err := os.Open("/dev/null")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }() // read only
		cmd.ExtraFiles = append(cmd.ExtraFiles, f)
	}
	cmd.ExtraFiles = append(cmd.ExtraFiles, cmd.ExtraFiles[:dups]...) // the same descriptions again
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Wait() }() // killed
	defer func() { _ = cmd.Process.Kill() }()
	await(t, "the program has loaded its libraries", func() bool {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", cmd.Process.Pid))
		return err == nil && strings.HasPrefix(string(b), fmt.Sprint(unix.SYS_CLOCK_NANOSLEEP, " "))
	})
	compared := 0
	sys := kernel.New(func(op string, _ int) unix.Errno {
		if op == "kcmp" {
			compared++
		}
		return 0
	})
	procs := []*tree.Process{{PID: cmd.Process.Pid}}
	table, err := scanFiles(t.Context(), &Config{Sys: sys}, procs, nil, nil, &tree.Obstacles{})
	if err != nil {
		t.Fatal(err)
	}
	defer table.close()
	if most := 12 * (files + dups); compared > most {
		t.Errorf("%d comparisons, want %d at the most", compared, most)
	}
	seen := map[int]int{} // description by descriptor
	for _, o := range table.files {
		seen[o.num] = o.desc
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
	if _, err := scanFiles(ctx, &Config{Sys: sys}, procs, nil, nil, &tree.Obstacles{}); !errors.Is(err, context.Canceled) {
		t.Errorf("after its time: %v", err)
	}
}
