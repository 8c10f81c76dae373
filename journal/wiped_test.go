package journal

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/planner"
)

// stoppedElsewhere returns a job that has written a result, a setting and an open log in a directory beside its own.
func stoppedElsewhere(t *testing.T, scratch bool) *watchedRig {
	t.Helper()
	r := startJob(t, Config{Dirs: []string{t.TempDir()}, Key: "test", Follow: true})
	if scratch {
		r.j.TrackScratch(scratchdir.NewNames(scratchdir.Scope{}, r.dir))
	}
	r.dir = t.TempDir()
	r.create("result", "1")
	r.create(".setting", "1")
	r.write(r.hold("log", appendFlags), "1")
	r.begin(1, r.writers()...)
	r.stop()
	return r
}

// Of the files elsewhere, too, only the open ones count.
func TestStoppedFilesElsewhereAreCompared(t *testing.T) {
	r := stoppedElsewhere(t, false)
	r.ok(errors.Join(os.Remove(r.path("result")), os.Remove(r.path(".setting"))))
	r.outsider("log", rewriteFlags, "2")
	if got, err := Conflicts(r.cfg, 1); err != nil || !slices.Equal(got, []job.Conflict{{Path: r.path("log"), What: planner.WasChanged}}) {
		t.Error(got, err)
	}
}

func TestWipedScratchIsLeftToTheImage(t *testing.T) {
	r := stoppedElsewhere(t, true)
	r.ok(errors.Join(os.Remove(r.path("result")), os.Remove(r.path("log"))))
	if notes, err := r.resume(1, job.ConflictRefuse); err != nil || len(notes) > 0 {
		t.Error(notes, err)
	}
}

// A purge removes old files, and leaves directories and links.
func TestPurgedJournalIsNamed(t *testing.T) {
	r := startJob(t, Config{Dirs: []string{t.TempDir()}, Key: "test", Alone: true})
	r.begin(1)
	r.create("a", "new")
	r.die()
	r.ok(exec.CommandContext(t.Context(), "find", r.cfg.Places()[0], "-type", "f", "-delete").Run())
	if notes, err := r.resume(1, job.ConflictRefuse); err != nil || len(differs(notes)) != 1 {
		t.Error(notes, err)
	}
}

func TestJobCannotChangeItsJournal(t *testing.T) {
	r := newRig(t)
	name := call.Name{Dir: unix.AT_FDCWD, Path: r.j.Volumes[0].Store.Place.Path + "/README"}
	for op, want := range map[call.Op]unix.Errno{call.Unlink: 0, call.Permissions: 0, call.Overwrite: unix.ENOENT} {
		if res, err := r.j.Prepare(call.Intent{Op: op, Name: name, Caller: &self{trusts: true}}); err != nil || !res.Answered || res.Errno != want {
			t.Errorf("call %d: %+v, %v", op, res, err)
		}
	}
}
