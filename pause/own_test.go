package pause

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// listTree describes all in dir: kinds, permissions, contents, which names are of one
// file, and with times when that was written.
func listTree(t *testing.T, dir string, times bool) map[string]string {
	t.Helper()
	out, names := map[string]string{}, map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err = errors.Join(err, unix.Lstat(path, &st)); err != nil {
			return err
		}
		text := ""
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			b, err := os.ReadFile(path)
			if text = string(b); err != nil {
				return err
			}
			if names[st.Ino] == "" {
				names[st.Ino] = path
			}
			if text += " of " + names[st.Ino]; times {
				text += fmt.Sprintf(", written at %d", st.Mtim.Nano())
			}
		case unix.S_IFLNK:
			if text, err = os.Readlink(path); err != nil {
				return err
			}
		}
		out[path] = fmt.Sprintf("%o %s", st.Mode, text)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestOwnDirectories takes a program back that has changed files and names in a
// directory of its own since: all is as it was, so that the program can do the same
// again; or the rank is lost, as a restart can do it.
func TestOwnDirectories(t *testing.T) {
	exe := build(t, "script")
	for name, c := range map[string]struct {
		before, since []string
		lost          bool
	}{
		"a log":          {before: []string{"append DIR/log 1"}, since: []string{"append DIR/log 2"}},
		"made since":     {since: []string{"mkdir DIR/d", "append DIR/d/a 1", "mkfifo DIR/f", "symlink d DIR/l"}},
		"removed since":  {before: []string{"mkdir DIR/d", "append DIR/d/a 1", "mkfifo DIR/f", "symlink d DIR/l"}, since: []string{"unlink DIR/d/a", "rmdir DIR/d", "unlink DIR/f", "unlink DIR/l"}},
		"permissions":    {before: []string{"append DIR/a 1", "mkdir DIR/d"}, since: []string{"chmod DIR/a 400", "chmod DIR/d 500"}},
		"replaced":       {before: []string{"append DIR/a 1"}, since: []string{"append DIR/b 2", "rename DIR/b DIR/a"}},
		"other kinds":    {before: []string{"append DIR/a 1", "mkdir DIR/d", "append DIR/d/b 2"}, since: []string{"rename DIR/d/b DIR/c", "rmdir DIR/d", "rename DIR/a DIR/d", "mkdir DIR/a", "rename DIR/c DIR/a/b"}},
		"changed places": {before: []string{"append DIR/a 1", "append DIR/b 2"}, since: []string{"rename DIR/a DIR/c", "rename DIR/b DIR/a", "rename DIR/c DIR/b"}},
		"two names":      {before: []string{"append DIR/a 1", "link DIR/a DIR/b"}, since: []string{"unlink DIR/a", "append DIR/a 2"}},
		"one name":       {before: []string{"append DIR/a 1", "append DIR/b 1"}, since: []string{"unlink DIR/b", "link DIR/a DIR/b"}},
		"a link to another": {
			before: []string{"append DIR/a 1"}, since: []string{"unlink DIR/a", "append OTHER precious", "symlink OTHER DIR/a", "unlink DIR/a", "symlink OTHER DIR/a"},
		},
		"closed since":            {before: []string{"open 5 DIR/a", "write 5 old"}, since: []string{"write 5 new", "close 5", "unlink DIR/a", "append DIR/a other"}},
		"mapped":                  {before: []string{"open 5 DIR/a", "write 5 old", "map 5", "close 5"}, since: []string{"poke 0 new", "rename DIR/a DIR/b", "append DIR/a other"}},
		"open without a name":     {before: []string{"open 5 DIR/a", "write 5 old"}, since: []string{"unlink DIR/a"}, lost: true},
		"mapped without a name":   {before: []string{"open 5 DIR/a", "write 5 old", "map 5", "close 5"}, since: []string{"unlink DIR/a"}, lost: true},
		"a FIFO without its name": {before: []string{"mkfifo DIR/f", "open 5 DIR/f"}, since: []string{"unlink DIR/f"}, lost: true},
	} {
		t.Run(name, func(t *testing.T) {
			own, err := os.MkdirTemp("/dev/shm", "pause")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.RemoveAll(own) })
			other := filepath.Join(t.TempDir(), "other")
			args := append(append(append(c.before, "wait"), c.since...), "wait done")
			for i := range args {
				args[i] = strings.NewReplacer("DIR", own, "OTHER", other).Replace(args[i])
			}
			p := start(t, exe, args...)
			pod, images := newPod(t, nil, p)
			pod.cfg.Temporary, pod.cfg.Own = []string{"/dev/shm"}, []string{own}
			checkpoint(t, pod, images, 1)
			times := !strings.HasPrefix(strings.Join(c.before, ""), "open") // of files that are open nobody expects them
			want := listTree(t, own, times)
			for gen := range uint64(2) {
				p.again()
				ctx := testCtx(t)
				if _, err := pod.Stop(ctx); err != nil {
					t.Fatal(err)
				}
				r, err := pod.Rollback(ctx, 1, gen+1)
				if c.lost {
					if !errors.Is(err, ErrLost) || len(r.LostRanks) != 1 || !strings.Contains(err.Error(), own) {
						t.Errorf("rollback: %v, want a lost rank and the name", err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				if d := cmp.Diff(want, listTree(t, own, times)); d != "" {
					t.Errorf("rollback %d: %s", gen+1, d)
				}
				if _, err := pod.Release(ctx); err != nil {
					t.Fatal(err)
				}
			}
			if b, err := os.ReadFile(other); err == nil && !strings.HasPrefix(string(b), "precious,precious,") {
				t.Errorf("a file elsewhere has %q", b)
			}
		})
	}
}

// TestLargeOwnFiles: files that nobody has open are kept whatever their size, where they
// are to be kept whole. Else a checkpoint has them up to a limit.
func TestLargeOwnFiles(t *testing.T) {
	own, err := os.MkdirTemp("/dev/shm", "pause")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(own) })
	large := filepath.Join(own, "large")
	text := strings.Repeat("0123456789abcdef", (image.SpareLimit+pageSize)/16)
	if err := os.WriteFile(large, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p := start(t, build(t, "script"), "wait", "append "+large+" more", "wait done")
	pod, images := newPod(t, nil, p)
	pod.cfg.Temporary, pod.cfg.Own = []string{own}, []string{own}
	checkpoint(t, pod, images, 1)
	if at := pod.committed.Shared.Places[1]; at.Path != large || at.Object != 0 {
		t.Errorf("without Whole: %+v", at)
	}
	pod.cfg.Whole = true
	checkpoint(t, pod, images, 2)
	p.again()
	rollBack(t, pod, 2, 1)
	if b, err := os.ReadFile(large); err != nil || string(b) != text {
		t.Errorf("%d bytes, %v, want %d", len(b), err, len(text))
	}
}

// TestManyOwnFiles: small files need little memory, however many they are.
func TestManyOwnFiles(t *testing.T) {
	own := t.TempDir()
	for i := range 200 {
		if err := os.WriteFile(filepath.Join(own, fmt.Sprint(i)), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p := start(t, build(t, "script"), "wait")
	pod, images := newPod(t, nil, p)
	pod.cfg.Temporary, pod.cfg.Own = []string{own}, []string{own}
	checkpoint(t, pod, images, 1)
	if n := pod.Copies(); n > 100<<20 {
		t.Errorf("%d MB are in use", n>>20)
	}
}

// TestOwnDirectoriesOfNobody: when all processes have ended, nobody's directories are
// looked at: the path of theirs leads to those of the machine.
func TestOwnDirectoriesOfNobody(t *testing.T) {
	pod, images := newPodBacked(t, nil, BackingAuto)
	pod.cfg.Temporary, pod.cfg.Own = []string{t.TempDir()}, []string{t.TempDir()}
	checkpoint(t, pod, images, 1)
	if got := pod.committed.Shared.Places; len(got) > 0 {
		t.Errorf("the image has %v", got)
	}
}
