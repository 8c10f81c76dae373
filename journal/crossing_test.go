package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/journal/internal/record"
)

const privateTemp = "lam-0123abcd"

// withTemp returns a job with some files, and the path of a name in an unrecorded directory.
func withTemp(t *testing.T, base string, alone bool) (r *rig, temp func(string) string) {
	t.Helper()
	if r = newRig(t); alone {
		r.beAlone()
	}
	r.j.Config.Follow = true
	dir := filepath.Join(t.TempDir(), base)
	r.ok(os.Mkdir(dir, 0o700))
	r.mkdir("in")
	r.mkdir("in/sub")
	r.create("in/sub/data", "input")
	r.create("in/empty", "")
	r.create("in/twice", "linked")
	r.link("in/twice", "other")
	r.ok(r.j.Symlink("sub/data", r.at("in/link")))
	r.create("file", "one")
	return r, func(name string) string { return filepath.Join(dir, name) }
}

func (r *rig) move(from, to string) {
	r.Helper()
	r.ok(r.j.Rename(At{Dir: unix.AT_FDCWD, Name: from}, At{Dir: unix.AT_FDCWD, Name: to}, 0))
}

// backAgain is silently for epoch 1, and for files that may have been recreated.
func (r *rig) backAgain(claim, temp string, want map[string]string) {
	r.Helper()
	if found, err := Conflicts(r.j.Config, 1); err != nil || len(found) > 0 {
		r.Errorf("conflicts %v, %v", found, err)
	}
	if notes := r.back(1, claim); len(notes) > 0 {
		r.Errorf("notes: %q", notes)
	}
	if filepath.Base(temp) == privateTemp { // the engine rolls it back
		r.ok(errors.Join(os.RemoveAll(temp), os.Mkdir(temp, 0o700)))
	}
	got := snapshot(r.T, r.dir)
	for _, files := range []map[string]string{want, got} {
		for name, text := range files {
			files[name] = inodeAndTimes.ReplaceAllString(text, "")
		}
	}
	same(r.T, want, got)
}

func TestInputsMovedToTemporarySpace(t *testing.T) {
	work := func(r *rig, temp func(string) string) {
		r.ok(errors.Join(
			os.WriteFile(temp("file"), []byte("rewritten"), 0), os.WriteFile(temp("in/twice"), []byte("too"), 0),
			os.Rename(temp("in/sub/data"), temp("in/done")), os.Remove(temp("in/link")), os.Remove(temp("in/empty")),
			os.MkdirAll(temp("in/sub/new"), 0o755), os.WriteFile(temp("in/sub/new/result"), []byte("result"), 0o644)))
	}
	wipe := func(r *rig, temp func(string) string) {
		r.ok(errors.Join(os.RemoveAll(temp("")), os.Mkdir(temp(""), 0o700)))
	}
	back := func(r *rig, temp func(string) string) {
		r.move(temp("in"), r.at("in").Name)
		r.move(temp("file"), r.at("file").Name)
	}
	next := func(r *rig, _ func(string) string) { r.begin(2) }
	type steps = []func(*rig, func(string) string)
	for name, story := range map[string]steps{
		"left": nil, "wiped": {wipe}, "changed": {work}, "changed and wiped": {work, wipe},
		"moved back": {work, back}, "moved back and wiped": {work, back, wipe},
		"a later epoch": {next, work}, "back in a later epoch": {work, next, back}, "wiped after a later epoch": {work, next, back, wipe},
	} {
		for i, base := range []string{privateTemp, privateTemp} {
			t.Run(name+"/"+base, func(t *testing.T) {
				r, temp := withTemp(t, base, i%2 == 0)
				r.begin(1)
				want := snapshot(t, r.dir)
				for _, claim := range []string{"a", "b"} {
					r.move(r.at("in").Name, temp("in"))
					r.move(r.at("file").Name, temp("file"))
					if n := countLinks(t, r.j, temp("file")); n != 1 {
						t.Errorf("the program sees %d names", n)
					}
					for _, step := range story {
						step(r, temp)
					}
					r.backAgain(claim, temp(""), want)
				}
			})
		}
	}
}

// The image has those that are older than the epoch, and the job makes the others again.
func TestResultsMovedFromTemporarySpace(t *testing.T) {
	for _, c := range []struct {
		base     string
		wiped    bool
		setAside int
	}{{privateTemp, false, 3}, {privateTemp, true, 3}} {
		r, temp := withTemp(t, c.base, c.wiped)
		r.ok(os.WriteFile(temp("log"), []byte("result"), 0o644))
		r.begin(1)
		want := snapshot(t, r.dir)
		r.move(temp("log"), r.at("log").Name)
		for _, name := range []string{"first", "second"} {
			r.ok(errors.Join(os.MkdirAll(temp("out/sub"), 0o755), os.WriteFile(temp("out/sub/result"), []byte(name), 0o644)))
			r.move(temp("out"), r.at(name).Name)
		}
		if c.wiped {
			r.ok(os.RemoveAll(temp("")))
		}
		r.backAgain("a", temp(""), want)
		items, err := aside.ListAll(AsideDirs(r.j.Config))
		if err != nil || len(items) != c.setAside {
			t.Errorf("%+v: set aside %v, %v", c, items, err)
		}
	}
}

func TestInputThatCannotBeCopiedIsLinked(t *testing.T) {
	r, temp := withTemp(t, privateTemp, true)
	r.j.Env.Largest = 1
	r.j.Volumes[0].Store.Cloneless.Store(true)
	r.begin(1)
	r.move(r.at("file").Name, temp("file"))
	r.ok(os.RemoveAll(temp("")))
	notes := r.back(1, "a")
	if text, err := os.ReadFile(r.at("file").Name); string(text) != "one" || len(notes) != 1 || !strings.Contains(notes[0], "file could not be kept") {
		t.Errorf("%q, %v; notes %q", text, err, notes)
	}
}

// randomCrossing changes a random name in the job's directory or in temp. What the journal does not take is done unrecorded.
func randomCrossing(r *rig, rng *rand.Rand, temp string) string {
	pick := func() At {
		name := []string{r.dir, temp}[rng.IntN(2)]
		for depth := 1 + rng.IntN(3); depth > 0; depth-- {
			name = filepath.Join(name, []string{"in", "sub", "data", "file", "twice"}[rng.IntN(5)])
			if st, err := os.Lstat(name); err != nil || !st.IsDir() {
				break
			}
		}
		return At{Dir: unix.AT_FDCWD, Name: name}
	}
	either := func(err error, plain func() error) error {
		if errors.Is(err, record.ErrOutside) {
			return plain()
		}
		return err
	}
	a, b := pick(), pick()
	switch op := rng.IntN(8); op {
	case 0:
		return fmt.Sprint("mkdir ", a.Name, either(r.j.Mkdir(a, 0o755), func() error { return os.Mkdir(a.Name, 0o755) }))
	case 1:
		return fmt.Sprint("unlink ", a.Name, either(r.j.Unlink(a, 0), func() error { return unix.Unlink(a.Name) }))
	case 2, 3:
		flags := unix.O_WRONLY | unix.O_CREAT | []int{0, unix.O_APPEND, unix.O_TRUNC}[rng.IntN(3)]
		fd, err := r.j.Open(a, flags, 0o644)
		if err = either(err, func() (err error) { fd, err = unix.Open(a.Name, flags, 0o644); return err }); err == nil {
			_, err = unix.Write(fd, []byte(strconv.Itoa(rng.Int())))
			r.ok(errors.Join(err, unix.Close(fd)))
		}
		return fmt.Sprint("write ", a.Name, " ", flags, err)
	default:
		return fmt.Sprint("rename ", a.Name, " ", b.Name, either(r.j.Rename(a, b, 0), func() error { return unix.Rename(a.Name, b.Name) }))
	}
}

// Playback is also killed at a random step.
func TestRandomCrossings(t *testing.T) {
	for seed := range uint64(seeds(40)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			r, temp := withTemp(t, privateTemp, seed%2 == 0)
			r.begin(1)
			want, next := snapshot(t, r.dir), uint64(2)
			for range 40 {
				if rng.IntN(20) == 0 {
					r.begin(next)
					t.Log("epoch", next)
					next++
				}
				t.Log(randomCrossing(r, rng, temp("")))
			}
			if rng.IntN(2) == 0 {
				t.Log("wiped")
				r.ok(os.RemoveAll(temp("")))
			}
			if rng.IntN(3) == 0 {
				t.Log("killed")
				r.j.Env.Disk.Before = killAt(1 + rng.IntN(30))
				_, _ = r.j.Back(t.Context(), 1, "killed")
				r.j.Env.Disk.Before = nil
			}
			r.backAgain("a", temp(""), want)
		})
	}
}

func TestOtherNameInTemporarySpace(t *testing.T) {
	for _, copied := range []int64{0, record.CopyBudget} {
		r, temp := withTemp(t, privateTemp, true)
		r.create("input", noise(2<<20))
		r.begin(1)
		r.j.Volumes[0].InEpoch(func(e *record.Epoch) { e.Store.Copied.Store(copied) })
		want := snapshot(t, r.dir)
		r.ok(r.j.Link(r.at("input"), At{Dir: unix.AT_FDCWD, Name: temp("input")}, 0))
		r.unlink("input")
		if n := countLinks(t, r.j, temp("input")); n != 1 {
			t.Errorf("the program sees %d names", n)
		}
		r.ok(os.RemoveAll(temp("")))
		r.backAgain("a", temp(""), want)
	}
}

func TestTemporaryFileIsReplacedAfterALink(t *testing.T) {
	r, temp := withTemp(t, privateTemp, true)
	r.begin(1)
	want := snapshot(t, r.dir)
	for _, name := range []string{"a", "b"} {
		r.ok(errors.Join(os.WriteFile(temp("new"), []byte(name), 0o644), os.Rename(temp("new"), temp("entry"))))
		r.ok(r.j.Link(At{Dir: unix.AT_FDCWD, Name: temp("entry")}, r.at(name), 0))
	}
	r.backAgain("a", temp(""), want)
}

// countLinks returns the link count of a file as the job sees it.
func countLinks(t *testing.T, j *Journal, path string) int {
	t.Helper()
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	var st unix.Statx_t
	if err == nil {
		defer func() { _ = unix.Close(fd) }()
		err = unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS, &st)
	}
	if err != nil {
		t.Fatal(err)
	}
	return int(st.Nlink) - j.Status.CountOwnLinks(fd, &st)
}

// The log of outside files knows of the write, and the journal takes it back.
func TestInputUpdatedInScratchSpace(t *testing.T) {
	r, _ := following(t, "")
	r.create("input", "old")
	scratch := t.TempDir()
	r.j.TrackScratch(scratchdir.NewNames(scratchdir.Scope{Named: map[string]string{"TMPDIR": scratch}}, r.dir))
	r.begin(1)
	want, staged := snapshot(t, r.dir), filepath.Join(scratch, "input")
	r.move(r.at("input").Name, staged)
	if _, err := r.j.OpenOutside(At{Dir: unix.AT_FDCWD, Name: staged}, staged, unix.O_RDWR, 0, false); !errors.Is(err, record.ErrOutside) {
		t.Fatal(err)
	}
	r.ok(os.WriteFile(staged, []byte("new"), 0))
	r.backAgain("a", scratch, want)
}

func TestRepeatedRemovalLeavesNoLink(t *testing.T) {
	r := newRig(t)
	r.create("input", "data")
	r.begin(1)
	want := snapshot(t, r.dir)
	for _, claim := range []string{"a", "b"} {
		r.link("input", "copy")
		r.unlink("input")
		if n := countLinks(t, r.j, r.at("copy").Name); n != 1 {
			t.Errorf("before rollback %s the program sees %d names", claim, n)
		}
		r.silently(1, claim, want)
	}
}
