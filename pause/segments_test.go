package pause

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// again lets a script go on from its "wait" to the one that says "done", and returns
// what it said before that.
func (p *program) again() string {
	p.t.Helper()
	if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
		p.t.Fatal(err)
	}
	var said strings.Builder
	for {
		line, err := p.out.ReadString('\n')
		if err != nil {
			p.t.Fatal(err)
		}
		if line == "done\n" {
			return said.String()
		}
		said.WriteString(line)
	}
}

// TestEvicted: what is only mapped comes back also when the kernel has taken it out of
// memory, before the checkpoint or after it.
func TestEvicted(t *testing.T) {
	for name, before := range map[string][]string{
		"deleted file on a disk": {"open 5 FILE", "cut 5 12288", "map 5 12288", "unlink FILE", "close 5"},
		"swapped out":            {"anon"},
	} {
		t.Run(name, func(t *testing.T) {
			args := append(before, "poke 0 old", "evict 4096", "wait", "say 0", "say 8192", "poke 0 new", "poke 8192 new", "evict 12288", "wait done")
			file := filepath.Join(t.TempDir(), "file")
			for i := range args {
				args[i] = strings.ReplaceAll(args[i], "FILE", file)
			}
			p := start(t, build(t, "script"), args...)
			maps, err := procfs.SMaps(p.pid())
			if err != nil {
				t.Fatal(err)
			}
			swapped := uint64(0)
			for _, m := range maps {
				swapped += m.Swap
			}
			if name == "swapped out" && swapped == 0 {
				t.Skip("this machine does not swap")
			}
			pod, images := newPod(t, nil, p)
			checkpoint(t, pod, images, 1)
			for gen := range uint64(2) {
				if said := p.again(); said != "old\n\n" {
					t.Errorf("after %d rollbacks the program has %q", gen, said)
				}
				rollBack(t, pod, 1, gen+1)
			}
		})
	}
}

// TestClosedSharedFile: a file of /dev/shm that is mapped and closed is kept whole,
// with its length.
func TestClosedSharedFile(t *testing.T) {
	for _, size := range []int{100, 50000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			shm := fmt.Sprintf("/dev/shm/pause-%d", os.Getpid())
			want := strings.Repeat("x", size)
			if err := os.WriteFile(shm, []byte(want), 0o600); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = os.Remove(shm) }()
			p := start(t, build(t, "script"), "open 5 "+shm, "map 5", "close 5", "wait", "open 5 "+shm, "cut 5 70", "write 5 new", "close 5", "wait done")
			pod, images := newPod(t, nil, p)
			checkpoint(t, pod, images, 1)
			if o := pod.committed.Objects[0]; o.Size != int64(size) {
				t.Errorf("the image has %d bytes of %d", o.Size, size)
			}
			p.again()
			rollBack(t, pod, 1, 1)
			wantFile(t, shm, want)
		})
	}
}
