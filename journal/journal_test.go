package journal

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/record"
)

func epochOf(n uint64) job.Epoch { return job.Epoch(n) }

// patterns are what programs do with their files.
func patterns() map[string]struct{ before, after func(r *rig) } {
	type p = struct{ before, after func(r *rig) }
	one := func(r *rig) { r.create("a", "one\n") }
	large := func(r *rig) { r.create("a", noise(4000)) }
	return map[string]p{
		"blocks": {large, func(r *rig) {
			f := r.update("a")
			f.write(0, "first")
			f.write(250, "from one block of marks into the next")
			f.write(255, "again")
			f.write(3990, "over the end, which is within a block")
		}},
		"blocks, cut": {large, func(r *rig) {
			f := r.update("a")
			f.cut(3900)
			f.write(3950, "behind a hole")
			f.cut(3850)
		}},
		"blocks, holes": {func(r *rig) { r.create("a", "head"); r.ok(r.j.Truncate(r.at("a"), 20000)) }, func(r *rig) {
			f := r.update("a")
			f.write(2, "over the head, into the hole")
			f.write(10000, "in the hole")
			f.cut(19950)
		}},
		"blocks, then a copy": {large, func(r *rig) {
			f := r.update("a")
			f.write(100, "announced")
			f.cut(3950)
			r.patch("a", "not announced")
			f.write(5, "announced, and too late")
		}},
		"blocks, then emptied": {large, func(r *rig) { r.update("a").write(100, "announced"); r.create("a", "short") }},
		"blocks, then removed": {large, func(r *rig) {
			f := r.update("a")
			f.write(100, "with a name")
			r.unlink("a")
			f.write(200, "without")
		}},
		"append": {one, func(r *rig) { r.add("a", "two\n"); r.add("a", "three\n") }},
		"new":    {one, func(r *rig) { r.create("b", "new\n"); r.add("c", "new\n") }},
		"tmp and rename": {one, func(r *rig) {
			r.create("a.tmp", "two\n")
			r.rename("a.tmp", "a")
			r.create("a.tmp", "three\n")
			r.rename("a.tmp", "a")
		}},
		"in place": {one, func(r *rig) { r.patch("a", "t") }},
		"append, then in place": {one, func(r *rig) {
			r.add("a", "two\n")
			r.patch("a", "t")
		}},
		"truncate":         {one, func(r *rig) { r.create("a", "") }},
		"truncate by name": {one, func(r *rig) { r.ok(r.j.Truncate(r.at("a"), 2)) }},
		"rotate": {func(r *rig) { r.create("log", "0\n"); r.create("log.1", "1\n"); r.create("log.2", "2\n") }, func(r *rig) {
			for i := range 3 {
				r.unlink("log.2")
				r.rename("log.1", "log.2")
				r.rename("log", "log.1")
				r.create("log", fmt.Sprint("new", i))
			}
		}},
		"scratch": {func(r *rig) { r.mkdir("s"); r.create("s/a", "a") }, func(r *rig) {
			r.removeTree("s")
			r.mkdir("s")
			r.create("s/b", "b")
			r.mkdir("s/t")
			r.create("s/t/c", "c")
			r.removeTree("s/t")
		}},
		"links": {func(r *rig) { r.create("a", "a"); r.link("a", "b"); r.link("a", "c") }, func(r *rig) {
			r.unlink("a")
			r.patch("b", "x")
			r.link("b", "d")
			r.unlink("b")
		}},
		"links, one left": {func(r *rig) { r.create("a", "a"); r.mkdir("d"); r.link("a", "d/b") }, func(r *rig) { r.unlink("a"); r.create("a", "new") }},
		"links, all gone": {func(r *rig) { r.create("a", "a"); r.link("a", "b") }, func(r *rig) { r.unlink("a"); r.unlink("b") }},
		"nested moves": {func(r *rig) {
			for _, d := range []string{"a", "a/b", "a/b/c", "x"} {
				r.mkdir(d)
				r.create(d+"/f", d)
			}
		}, func(r *rig) {
			r.rename("a/b/c", "x/c")
			r.create("x/c/f", "changed")
			r.rename("x", "a/b/x")
			r.mkdir("n")
			r.rename("a/b", "n/b")
			r.create("n/b/x/c/g", "new")
			r.unlink("n/b/f")
			r.rename("a", "n/b/x/a")
			r.mkdir("a")
		}},
		"mkdir, rmdir": {func(r *rig) { r.mkdir("d") }, func(r *rig) { r.rmdir("d"); r.mkdir("d"); r.rmdir("d"); r.mkdir("d") }},
		"exchange": {func(r *rig) { r.create("a", "a"); r.mkdir("b"); r.create("b/c", "c") }, func(r *rig) {
			r.swap("a", "b")
			r.create("b", "x")
			r.create("a/c", "y")
		}},
		"rename over a directory": {func(r *rig) { r.mkdir("a"); r.create("a/f", "f"); r.mkdir("b") }, func(r *rig) { r.rename("a", "b") }},
		"attributes": {func(r *rig) { r.create("a", "a"); r.mkdir("d") }, func(r *rig) {
			r.ok(r.j.Chmod(r.at("a"), 0o400, 0))
			r.ok(r.j.Utimes(r.at("a"), []unix.Timespec{{Sec: 1}, {Sec: 2}}, 0))
			r.ok(r.j.Chmod(r.at("d"), 0o500, 0))
		}},
		"symlinks": {func(r *rig) { r.create("a", "a"); r.ok(r.j.Symlink("a", r.at("l"))) }, func(r *rig) {
			r.create("l", "through")
			r.unlink("l")
			r.ok(r.j.Symlink("b", r.at("l")))
			r.create("l", "new b")
		}},
		"truncate, large": {func(r *rig) {
			r.create("a", strings.Repeat("large\n", 1<<19))
			r.ok(r.j.Chmod(r.at("a"), 0o640, 0))
			_ = r.j.Setxattr(r.at("a"), "user.x", []byte("y"), 0, 0) // not all file systems have them
		}, func(r *rig) { r.create("a", "short") }},
		"in place, large": {func(r *rig) { r.create("a", strings.Repeat("large\n", 1<<19)) }, func(r *rig) {
			r.patch("a", "short")
			r.add("a", "longer")
		}},
		"sparse": {func(r *rig) {
			r.create("a", "head")
			r.ok(r.j.Truncate(r.at("a"), 1<<40))
			r.add("a", "tail")
		}, func(r *rig) { r.patch("a", "HEAD"); r.add("a", "more") }},
		"unreadable": {func(r *rig) { r.create("a", "secret"); r.ok(os.Chmod(filepath.Join(r.dir, "a"), 0o200)) }, func(r *rig) {
			r.put("a", unix.O_WRONLY, "S")
		}},
		"protected directory": {func(r *rig) {
			r.mkdir("d")
			r.create("d/a", "a")
			r.mkdir("e")
			r.ok(os.Chmod(filepath.Join(r.dir, "e"), 0o500))
		}, func(r *rig) {
			r.create("d/b", "b")
			r.unlink("d/a")
			r.ok(r.j.Chmod(r.at("d"), 0o500, 0))
			r.rmdir("e")
		}},
	}
}

// TestPatterns has every pattern rolled back twice.
func TestPatterns(t *testing.T) {
	t.Run("one of several pods", func(t *testing.T) { testPatterns(t, func(*rig) {}) })
	t.Run("alone", func(t *testing.T) { testPatterns(t, (*rig).beAlone) })
}

func testPatterns(t *testing.T, prepare func(*rig)) {
	for name, p := range patterns() {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			prepare(r)
			p.before(r)
			r.begin(1)
			want := snapshot(t, r.dir)
			for _, claim := range []string{"a", "b"} {
				p.after(r)
				if maps.Equal(want, snapshot(t, r.dir)) {
					t.Fatal("nothing was changed")
				}
				for _, n := range r.back(1, claim) {
					t.Error(n)
				}
				same(t, want, snapshot(t, r.dir))
			}
			r.ok(r.j.End())
			left, err := filepath.Glob(filepath.Join(r.dir, "..", record.PlacePrefix+"*"))
			if err != nil || len(left) > 0 {
				t.Errorf("left behind: %s %v", strings.Join(left, " "), err)
			}
		})
	}
}
