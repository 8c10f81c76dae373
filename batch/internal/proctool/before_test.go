package proctool

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/release"
	"github.com/lampause/lampause/test/tier"
)

// TestImagesOfTheReleaseBefore: what ran under an earlier release goes on under
// this one, also in place, with the output of an undisturbed run.
func TestImagesOfTheReleaseBefore(t *testing.T) {
	tier.Engine(t)
	// How many fixtures each has. fee3cae is no release, but its images of version 2 have more kinds
	// of state than those of the first.
	counts := map[release.Commit]int{release.First: 19, "fee3cae": 22, release.Second: 27, release.Third: 28, release.Fourth: 28, release.Fifth: 28}
	commits := release.All()
	if tier.Turn(t, "fee3cae") {
		commits = append(commits, "fee3cae")
	}
	for _, commit := range commits {
		t.Run(string(commit), func(t *testing.T) {
			// Its own fixtures: it may not know what newer ones have.
			var sources string
			for _, dir := range []string{"internal/cli", "cmd/lam/internal/cli", "batch/internal"} {
				if found, _ := filepath.Glob(filepath.Join(commit.Source(t), dir, "proctool/testdata")); len(found) > 0 {
					sources = found[0]
				}
			}
			its := slices.DeleteFunc(fixtures(), func(f fixture) bool {
				_, err := os.Stat(filepath.Join(sources, f.name+".c"))
				return errors.Is(err, fs.ErrNotExist)
			})
			if len(its) != counts[commit] {
				t.Fatalf("%s has %d of the fixtures, want %d", sources, len(its), counts[commit])
			}
			resumeImagesOf(t, commit, sources, its)
		})
	}
}

func resumeImagesOf(t *testing.T, commit release.Commit, sources string, its []fixture) {
	before := filepath.Join(commit.Programs(t), "lam")
	eachOf(t, before, sources, its, func(t *testing.T, w *world, f fixture, argv []string, want string) {
		w.exe, w.file = before, true
		l := w.start(append([]string{"run"}, argv...)...)
		w.until("step 2 ")
		if out, code := w.tryLam(append([]string{"checkpoint", "--pid", pidArg(l), "--out", "ckpt"}, f.policy()...)...); code != 0 {
			t.Fatalf("the release before could not take it: %s", out)
		}
		w.until("step 4 ")
		w.exe = ""
		w.rollBackUnderRelease(l, f)
		w.until("step 5 ")
		if err := unix.Kill(l.cmd.Process.Pid, unix.SIGKILL); err != nil { // and with it the program
			t.Fatal(err)
		}
		l.wantEnd(-1)
		l = w.start(append([]string{"restart"}, append(f.policy(), "ckpt")...)...)
		w.open()
		if w.finding = release.LackOfPages; f.exit != 0 || !commit.MayLackPages() {
			l.wantEnd(f.exit)
		} else if code := l.end(); !w.isExpected(code, l.errs.String()) {
			t.Errorf("exit code %d: %s", code, l.errs.String())
		}
		if got := w.text(); got != want {
			t.Errorf("output differs:\n%s\nwant:\n%s", got, want)
		}
	})
}

// rollBackUnderRelease rolls a program back whose init is of an earlier release, and cannot intercept stat(2). Two
// fixtures have a nameless file open for a moment in each step. If the checkpoint met that moment, the rollback must
// make the file anew, and report its new inode number.
func (w *world) rollBackUnderRelease(l *life, f fixture) {
	w.t.Helper()
	out, code := w.tryLam(append([]string{"rollback", "--pid", pidArg(l), "ckpt"}, f.policy()...)...)
	var r Rollback
	if err := json.NewDecoder(strings.NewReader(out)).Decode(&r); err != nil {
		w.t.Fatalf("rollback: exit code %d: %v: %s", code, err, out)
	}
	hasNameless := f.name == "upgraded" || f.name == "watches" && slices.Contains(f.args, "files")
	renumbered := hasNameless && len(r.Notes) == 1 && namelessRenumbered.MatchString(r.Notes[0])
	if code != 0 && (code != 70 || !renumbered) {
		w.t.Fatalf("rollback: exit code %d: %s", code, out)
	}
}

var namelessRenumbered = regexp.MustCompile(`new inode numbers \([^,]*/#\d+ \(deleted\)\):`)
