package journal

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
)

// holder is a job that has a file outside of its directory open.
type holder struct {
	*rig
	cfg  Config
	file *os.File
	how  Writer
}

// newHolder starts a job in top/key that opens top/results, and takes its first checkpoint.
func newHolder(t *testing.T, top, key string, flags int, announced bool) *holder {
	t.Helper()
	h := &holder{rig: &rig{T: t, dir: filepath.Join(top, key)}}
	h.cfg = Config{Dirs: []string{h.dir}, Key: key}
	h.ok(os.Mkdir(h.dir, 0o700))
	h.start()
	name := filepath.Join(top, "results")
	fd, err := h.j.OpenOutside(At{Dir: unix.AT_FDCWD, Name: name}, name, flags|unix.O_CREAT, 0o600, true)
	h.ok(err)
	h.file, h.how = os.NewFile(uintptr(fd), name), Writer{File: procfs.OwnFD(fd), Append: flags&unix.O_APPEND != 0, Announced: announced}
	t.Cleanup(func() { _, _ = h.file.Close(), h.j.Close() })
	h.checkpoint(1)
	return h
}

func (h *holder) start() {
	var err error
	h.j, err = Open(h.cfg)
	h.ok(err)
}

func (h *holder) stop() {
	h.ok(h.j.Close())
	h.ok(RecordStop(h.cfg))
}

func (h *holder) checkpoint(n job.Epoch) {
	_, err := h.j.Begin(h.Context(), n, 0, []Writer{h.how})
	h.ok(err)
}

func (h *holder) write(text string) {
	at, err := h.file.Seek(0, 1)
	if h.ok(err); h.how.Announced {
		h.ok(h.j.NoteWrite(int(h.file.Fd()), at, int64(len(text))))
	}
	_, err = h.file.WriteString(text)
	h.ok(err)
}

// rollsBackTo checks the contents after a rollback to the first checkpoint, and that the engine leaves them.
func (h *holder) rollsBackTo(claim string, on job.OnConflict, want string, findings int) {
	h.Helper()
	notes, err := h.j.RollBack(h.Context(), 1, claim, on)
	h.ok(err)
	got, err := os.ReadFile(h.file.Name())
	h.ok(err)
	if string(got) != want || len(job.Findings(job.FilesUndo, notes)) != findings || !h.j.Settled()[h.file.Name()] {
		h.Errorf("%s: %q, want %q; notes %q; settled %v", claim, got, want, notes, h.j.Settled())
	}
}

// TestJobsAppendOutside: jobs in different directories keep each other's lines in one file.
func TestJobsAppendOutside(t *testing.T) {
	const flags = unix.O_WRONLY | unix.O_APPEND
	for _, announced := range []bool{true, false} {
		top := t.TempDir()
		a := newHolder(t, top, "a", flags, announced)
		a.stop()
		b := newHolder(t, top, "b", flags, announced)
		b.write("b")
		a.start()
		a.rollsBackTo("requeue", job.ConflictRefuse, "b", 0)
		a.write("a")
		b.write("b")
		a.rollsBackTo("recovery", job.ConflictLeave, "bab", 1)
		a.rollsBackTo("again", job.ConflictLeave, "bab", 1)
	}
	top := t.TempDir()
	a, b := newHolder(t, top, "a", flags, false), newHolder(t, top, "b", flags, false)
	b.write("b")
	b.ok(b.j.End())
	a.rollsBackTo("unannounced", job.ConflictLeave, "b", 1)
}

// TestConflictOutside: a restart asks before the job writes over a newer result.
func TestConflictOutside(t *testing.T) {
	a := newHolder(t, t.TempDir(), "a", unix.O_WRONLY, false)
	a.stop()
	a.ok(os.WriteFile(a.file.Name(), []byte("newer"), 0o600))
	if got, err := Conflicts(a.cfg, 1); !slices.Equal(got, []job.Conflict{{Path: a.file.Name(), What: planner.WasChanged}}) {
		t.Errorf("%v, %v", got, err)
	}
	a.start()
	a.rollsBackTo("restart", job.ConflictKeep, "newer", 0)
}
