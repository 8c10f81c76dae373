package journal

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/tier"
)

// mountTmpfs gives the test a file system of its own.
func mountTmpfs(t *testing.T, options string) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, options); err != nil {
		t.Skipf("mount a tmpfs: %v", err)
	}
	unmountLater(t, dir)
	return dir
}

func unmountLater(t *testing.T, dir string) {
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// TestPatternsWithSharedBlocks runs on file systems that can share blocks between files.
func TestPatternsWithSharedBlocks(t *testing.T) {
	tier.Engine(t)
	for fs, mkfs := range map[string][]string{"xfs": {"mkfs.xfs", "-q"}, "btrfs": {"mkfs.btrfs", "-q"}} {
		t.Run(fs, func(t *testing.T) {
			if os.Geteuid() != 0 {
				t.Skip("only root can mount a file system")
			}
			if _, err := exec.LookPath(mkfs[0]); err != nil {
				t.Skip(err)
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
			if err := os.WriteFile(image, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := os.Truncate(image, 400<<20); err != nil {
				t.Fatal(err)
			}
			for _, c := range [][]string{append(mkfs, image), {"mount", "-o", "loop", image, dir}} {
				if out, err := exec.CommandContext(ctx, c[0], c[1:]...).CombinedOutput(); err != nil {
					t.Skipf("%s: %v %s", strings.Join(c, " "), err, out)
				}
			}
			unmountLater(t, dir)
			for name, p := range patterns() {
				t.Run(name, func(t *testing.T) {
					parent := filepath.Join(dir, strings.ReplaceAll(name, " ", "-"))
					if err := os.Mkdir(parent, 0o755); err != nil {
						t.Fatal(err)
					}
					r := newRigIn(t, parent)
					r.j.Env.Largest = 1 // whatever is copied is lost
					p.before(r)
					r.begin(1)
					want := snapshot(t, r.dir)
					p.after(r)
					for _, n := range r.back(1, "a") {
						t.Error(n)
					}
					same(t, want, snapshot(t, r.dir))
				})
			}
		})
	}
}

// TestFullDisk has no room for what must be kept. Old epochs are given up for it, and then
// protection, but the program never sees that the disk is full.
func TestFullDisk(t *testing.T) {
	r := newRigIn(t, mountTmpfs(t, "size=10m"))
	text := strings.Repeat("0123456789abcdef", 1<<17) // 2 MiB
	r.create("old", text)
	r.create("a", text)
	r.begin(1)
	r.unlink("old") // 2 of 10 MiB are kept for epoch 1
	r.begin(2)
	r.begin(3)
	r.create("b", text)
	r.create("c", text[1<<20:]) // 7 of 10
	_, err := r.j.Begin(t.Context(), 4, 4, nil)
	r.ok(err)
	want := snapshot(t, r.dir)
	r.patch("a", "changed") // takes the room of epoch 1
	r.patch("b", "changed") // finds none
	notes, err := r.j.Begin(t.Context(), 5, 0, nil)
	r.ok(err)
	if len(notes) != 1 || !strings.Contains(notes[0], "/b could not be kept: the disk was nearly full") {
		t.Errorf("notes: %q", notes)
	}
	notes = r.back(4, "a")
	if len(notes) != 1 || !strings.Contains(notes[0], "/b could not be kept: the disk was nearly full") {
		t.Errorf("notes of the way back: %q", notes)
	}
	got := snapshot(t, r.dir)
	if got["c"] != want["c"] || got["a"] != want["a"] {
		t.Errorf("files: %q", got)
	}
	if notes = r.back(4, "again"); len(notes) != 1 {
		t.Errorf("notes of the second rollback: %q", notes)
	}
}

// TestFullDiskAfterFailures has checkpoints fail while the disk is full: the epoch before them
// is the one that the job needs.
func TestFullDiskAfterFailures(t *testing.T) {
	r := newRigIn(t, mountTmpfs(t, "size=11m"))
	text := strings.Repeat("0123456789abcdef", 1<<17) // 2 MiB
	r.create("old", text)
	r.create("a", text)
	r.begin(1)
	want := snapshot(t, r.dir)
	r.unlink("old")
	r.patch("a", "changed") // 6 of 11 MiB
	for _, abandoned := range []uint64{2, 3, 4} {
		_, err := r.j.Begin(t.Context(), epochOf(abandoned), 1, nil)
		r.ok(err)
	}
	r.patch("a", "changed again")
	r.back(1, "a")
	same(t, want, snapshot(t, r.dir))
}

// TestNearlyFullDisk gives a program the room back that the files need which it removed.
func TestNearlyFullDisk(t *testing.T) {
	r := newRigIn(t, mountTmpfs(t, "size=40m"))
	text := strings.Repeat("0123456789abcdef", 1<<16) // 1 MiB
	r.create("old", strings.Repeat(text, 12))
	r.create("a", text)
	r.begin(1)
	r.unlink("old")
	r.j.Volumes[0].Store.Space.Ease()
	if told := r.j.Volumes[0].Store.Report.Take(); len(told) > 0 {
		t.Fatalf("given up without need: %q", told)
	}
	r.create("new", strings.Repeat(text, 14))
	r.j.Volumes[0].Store.Space.Ease()
	r.create("more", strings.Repeat(text, 18))
	notes := r.back(1, "a")
	if len(notes) != 1 || !strings.Contains(notes[0], "/work/old could not be kept: the disk was nearly full, and 12") {
		t.Errorf("notes: %q", notes)
	}
	if got := snapshot(t, r.dir); len(got) != 2 || got["a"] == "" {
		t.Errorf("left: %v", got)
	}
}

// TestFewInodes has a program make files on a disk that has inodes for these, and not for their
// records, too.
func TestFewInodes(t *testing.T) {
	r := newRigIn(t, mountTmpfs(t, "nr_inodes=2000"))
	r.begin(1)
	for i := range 1900 {
		r.create(strconv.Itoa(i), "")
	}
	if notes, err := r.j.Begin(t.Context(), 2, 0, nil); err != nil || len(notes) != 1 || !strings.Contains(notes[0], "do not go back if a node dies: the disk") {
		t.Errorf("notes %q: %v", notes, err)
	}
}
