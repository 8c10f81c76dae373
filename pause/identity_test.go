package pause

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket"
)

// TestOthersFilesUntouched takes back what a program did with its files, and
// looks at those that are not of the epoch: they are as the program left them.
// Those of the epoch are what they were, or the rank is not put back.
func TestOthersFilesUntouched(t *testing.T) {
	exe := build(t, "script")
	for name, c := range map[string]struct {
		before, since []string          // DIR is a directory
		open          map[int]string    // contents by descriptor after the rollback
		files         map[string]string // the same by name
		why           string            // the rollback is refused, or the rank lost
		shm           string            // contents of SHM, a name in /dev/shm
		mounts        bool
	}{
		"the number on another device": {
			before: []string{"tmpfs DIR/m", "tmpfs DIR/n", "open 5 DIR/m/a", "write 5 old"},
			since:  []string{"close 5", "open 5 DIR/n/b", "write 5 precious"},
			open:   map[int]string{5: "old"}, files: map[string]string{"n/b": "precious"},
			mounts: true,
		},
		"the number was given out again": {
			before: []string{"open 5 DIR/a", "write 5 old"},
			since:  []string{"close 5", "unlink DIR/a", "open 5 DIR/b", "write 5 precious"},
			files:  map[string]string{"b": "precious"}, why: "/a",
		},
		"that of a deleted file": {
			before: []string{"open 5 DIR/a", "write 5 old", "unlink DIR/a"},
			since:  []string{"close 5", "open 5 DIR/b", "write 5 precious"},
			open:   map[int]string{5: "old"}, files: map[string]string{"b": "precious"},
		},
		"and another descriptor has it": {
			before: []string{"open 5 DIR/a", "write 5 old", "unlink DIR/a", "open 6 DIR/c", "write 6 precious"},
			since:  []string{"close 5", "close 6", "open 6 DIR/b", "write 6 too"},
			open:   map[int]string{5: "old", 6: "precious"}, files: map[string]string{"b": "too", "c": "precious"},
		},
		"that of a mapped file": {
			before: []string{"open 5 DIR/a", "write 5 old", "look 5", "close 5"},
			since:  []string{"forget", "unlink DIR/a", "open 5 DIR/a", "write 5 precious"},
			files:  map[string]string{"a": "precious"}, why: "/a",
		},
		"and it is mapped": {
			before: []string{"open 5 DIR/a", "write 5 old", "look 5", "close 5"},
			since:  []string{"forget", "unlink DIR/a", "open 5 DIR/a", "write 5 precious", "look 5"},
			files:  map[string]string{"a": "precious"}, why: "/a",
		},
		"replaced": {
			before: []string{"open 5 DIR/a", "write 5 old"},
			since:  []string{"close 5", "open 5 DIR/b", "write 5 precious", "rename DIR/b DIR/a"},
			files:  map[string]string{"a": "precious"}, why: "/a",
		},
		"a link in its place": {
			before: []string{"open 5 DIR/a", "write 5 old"},
			since:  []string{"write 5 precious", "close 5", "rename DIR/a DIR/b", "symlink DIR/b DIR/a"},
			files:  map[string]string{"b": "precious"}, why: "/a",
		},
		"cut": {
			before: []string{"open 5 DIR/a", "write 5 precious"},
			since:  []string{"cut 5 3"},
			files:  map[string]string{"a": "pre"}, why: "/a",
		},
		"deleted and read-only": {
			before: []string{"open-0400 5 DIR/a", "write 5 old", "unlink DIR/a"},
			since:  []string{"write 5 changed"},
			open:   map[int]string{5: "old"},
		},
		"shared memory with a name, made anew": {
			before: []string{"open 5 SHM", "write 5 old"},
			since:  []string{"close 5", "unlink SHM"},
			open:   map[int]string{5: "old"},
		},
		"shared memory of another": {
			before: []string{"open 5 SHM", "write 5 old"},
			since:  []string{"close 5", "unlink SHM", "open 5 SHM", "write 5 precious"},
			shm:    "precious", why: "shm",
		},
		"a memfd sealed since": {
			before: []string{"memfd 5", "write 5 old"},
			since:  []string{"write 5 changed", "seal 5 8"}, // F_SEAL_WRITE
			open:   map[int]string{5: "old"},
		},
		"a mapped memfd sealed since": {
			before: []string{"memfd 5", "write 5 old", "map 5"},
			since:  []string{"write 5 changed", "seal 5 16"}, // F_SEAL_FUTURE_WRITE
			why:    "memfd",
		},
		"a mapped memfd closed since": {
			before: []string{"memfd 5", "write 5 old", "map 5"},
			since:  []string{"write 5 changed", "close 5"},
			why:    "memfd",
		},
		"a file mapped in place of shared memory": {
			before: []string{"memfd 5", "write 5 old", "map 5", "close 5"},
			since:  []string{"forget", "open 5 DIR/a", "write 5 precious", "map 5"},
			files:  map[string]string{"a": "precious"}, why: "unmapped",
		},
	} {
		for _, adopts := range []bool{false, true} { // by the pod itself, or by one that knows the image only
			if adopts && c.shm != "" {
				continue // after a restart it has another number: its name tells it
			}
			t.Run(name+map[bool]string{true: ", from the image"}[adopts], func(t *testing.T) {
				dir := t.TempDir()
				shm := fmt.Sprintf("/dev/shm/pause-%d", os.Getpid())
				t.Cleanup(func() { _ = os.Remove(shm) }) // most do not make it
				args := []string{exe}
				if c.mounts {
					args = append(mountNamespace(t, dir), exe)
				}
				for _, line := range append(append(append(c.before, "wait"), c.since...), "wait done") {
					args = append(args, strings.NewReplacer("DIR", dir, "SHM", shm).Replace(line))
				}
				p := start(t, args[0], args[1:]...)
				if c.mounts { // its parent, unshare, is in the namespace as well: what the pod sees is not its own
					p.child = onlyChild(t, p.pid())
				}
				pod, images := newPod(t, nil, p)
				checkpoint(t, pod, images, 1)
				if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
					t.Fatal(err)
				}
				if line, err := p.out.ReadString('\n'); line != "done\n" {
					t.Fatalf("program said %q, %v", line, err)
				}
				if adopts {
					pod = adopting(t, pod, images, p)
				}
				ctx := testCtx(t)
				if _, err := pod.Stop(ctx); err != nil {
					t.Fatal(err)
				}
				_, err := pod.Rollback(ctx, 1, 1)
				if err == nil { // what was made anew is known the next time
					_, err = pod.Rollback(ctx, 1, 2)
				}
				var refusal *Refusal
				switch {
				case c.why == "" && err != nil:
					t.Error(err)
				case c.why != "" && (err == nil || !strings.Contains(err.Error(), c.why) || !errors.Is(err, ErrLost) && !errors.As(err, &refusal)):
					t.Errorf("rollback: %v, want one that names %s", err, c.why)
				}
				if c.shm != "" {
					wantFile(t, shm, c.shm)
				}
				for num, want := range c.open {
					wantFile(t, fmt.Sprintf("/proc/%d/fd/%d", p.pid(), num), want)
				}
				for name, want := range c.files {
					wantFile(t, fmt.Sprintf("/proc/%d/root%s", p.pid(), filepath.Join(dir, name)), want)
				}
			})
		}
	}
}

// TestReplacedWhileWritten: a library that is upgraded between the stall and the end
// of the image fails that epoch, and the next one has what was mapped.
func TestReplacedWhileWritten(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "lib")
	p := start(t, build(t, "script"), "open 5 "+path, "write 5 old", "look 5", "close 5", "wait", "wait done")
	pod, images := newPod(t, nil, p)
	ctx := testCtx(t)
	if _, err := capture(ctx, pod, 1); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(path+".new", []byte("new"), 0o600), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
	var refusal *Refusal
	if _, err := pod.Write(ctx, 1, images, image.Options{}, Extra{}); !errors.As(err, &refusal) || !refusal.Retry || !strings.Contains(err.Error(), path) {
		t.Fatalf("%v, want one that may be tried again", err)
	}
	if err := pod.Abandon(ctx, 1); err != nil {
		t.Fatal(err)
	}
	checkpoint(t, pod, images, 2)
	rollBack(t, pod, 2, 1)
}

// adopting closes pod and returns one that has its epoch from the image, as a
// command has that looks at the processes for the first time.
func adopting(t *testing.T, pod *Pod, images *image.JobDir, p *program) *Pod {
	t.Helper()
	if err := pod.Close(); err != nil {
		t.Fatal(err)
	}
	log := zerolog.New(zerolog.NewTestWriter(t))
	sys := kernel.New(nil)
	second := New(Config{Job: 1, Sys: sys, Log: log, Streams: socket.NewTree(sys, log)})
	t.Cleanup(func() { _ = second.Close() })
	second.SetRanks([]Rank{{PID: p.pid()}}, p.ext)
	r, err := images.Open(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Adopt(testCtx(t), r, nil); err != nil {
		t.Fatal(err)
	}
	return second
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if b, err := os.ReadFile(path); err != nil && !errors.Is(err, os.ErrPermission) || err == nil && string(b) != want {
		t.Errorf("%s has %.20q, %v, want %q", path, b, err, want)
	}
}

func onlyChild(t *testing.T, pid int) int {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	child, notOne := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil || notOne != nil {
		t.Fatal(err, notOne)
	}
	return child
}

// mountNamespace is the start of a command that may mount in dir.
func mountNamespace(t *testing.T, dir string) []string {
	t.Helper()
	args := []string{"unshare", "--user", "--map-root-user", "--mount", "--fork", "--kill-child"}
	if out, err := exec.CommandContext(t.Context(), args[0], append(args[1:], "true")...).CombinedOutput(); err != nil {
		t.Skipf("no mount namespaces for users: %v: %s", err, out)
	}
	for _, name := range []string{"m", "n"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return args
}
