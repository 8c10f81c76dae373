package journal

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// appender opens a file as a program does, and keeps it open.
func (r *rig) appender(name string) (*os.File, Writer) {
	r.Helper()
	fd, err := r.j.Open(r.at(name), unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND, 0o644)
	r.ok(err)
	f := os.NewFile(uintptr(fd), name)
	r.Cleanup(func() { r.ok(f.Close()) })
	return f, Writer{File: procfs.OwnFD(fd), Append: true}
}

func (r *rig) overtaken() bool {
	r.Helper()
	is, err := r.j.Overtaken()
	r.ok(err)
	return is
}

func (r *rig) overruns() []job.Overrun {
	r.Helper()
	all, err := r.j.Overruns()
	r.ok(err)
	return all
}

// A node writes after another one has rolled the files back. Its report names the epoch, stays over
// a rollback to a later one, and goes with the rollback that undoes the write.
func TestOverrunIsUndone(t *testing.T) {
	late := newRig(t)
	log, w := late.appender("log")
	late.begin(1, w)
	want := snapshot(t, late.dir)
	if late.overtaken() {
		t.Error("overtaken before any playback")
	}
	heir := &rig{t, late.dir, journalOf(t, late.dir)}
	heir.back(1, "a")
	heir.begin(2)
	_, err := log.WriteString("late")
	late.ok(err)
	late.create("new", "late")
	if !late.overtaken() || heir.overtaken() {
		t.Fatalf("overtaken: the late node %v, its heir %v", late.overtaken(), heir.overtaken())
	}
	for range 2 {
		late.ok(late.j.Confess("n1", []Writer{w}, false))
	}
	heir.back(2, "b")
	all := heir.overruns()
	if len(all) != 1 || all[0].Node != "n1" || all[0].Epoch != 1 || !slices.Equal(all[0].Files, []string{filepath.Join(late.dir, "log")}) {
		t.Fatalf("%+v", all)
	}
	heir.back(1, "c")
	same(t, want, snapshot(t, late.dir))
	if all := heir.overruns(); len(all) > 0 {
		t.Errorf("after the rollback: %+v", all)
	}
}

// The journal that knew of an open file went with the first playback, so a second one would miss it.
// The paths are too long for a link.
func TestOverrunWithoutCure(t *testing.T) {
	late := newRig(t)
	late.begin(1)
	late.begin(2)
	var open []Writer
	for _, letter := range []string{"a", "b", "c"} {
		late.mkdir(strings.Repeat(letter, 200))
		_, w := late.appender(strings.Repeat(letter, 200) + "/" + strings.Repeat(letter, 200))
		open = append(open, w)
	}
	heir := &rig{t, late.dir, journalOf(t, late.dir)}
	heir.back(1, "a")
	late.ok(late.j.Confess("n1", open, false))
	heir.back(1, "b")
	if all := heir.overruns(); len(all) != 1 || all[0].Epoch != 0 {
		t.Errorf("%+v", all)
	}
}

// A node is not overtaken by a playback from before its time, nor by one in which it took part, nor
// if its programs write nothing.
func TestNotOvertaken(t *testing.T) {
	first := newRig(t)
	first.create("input", "x")
	first.begin(1)
	survivor := &rig{t, first.dir, journalOf(t, first.dir)}
	survivor.create("result", "y")
	heir := &rig{t, first.dir, journalOf(t, first.dir)}
	heir.back(1, "a")
	survivor.back(1, "a")
	survivor.create("result", "y")
	newcomer := &rig{t, first.dir, journalOf(t, first.dir)}
	newcomer.create("more", "z")
	for name, r := range map[string]*rig{"reader": first, "survivor": survivor, "newcomer": newcomer} {
		if r.overtaken() {
			t.Errorf("the %s is overtaken", name)
		}
	}
	newcomer.back(1, "b")
	if !heir.overtaken() {
		t.Error("a node that got its open files from an image counts as a reader")
	}
}

// A file counts as written if it is open at the epoch, or made after a later one.
func TestWrote(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	r.begin(2)
	if r.j.Wrote(1) {
		t.Error("wrote without a file")
	}
	_, w := r.appender("log")
	r.begin(3)
	if !r.j.Wrote(1) || r.j.Wrote(3) {
		t.Errorf("a new file: since epoch 1 %v, since 3 %v", r.j.Wrote(1), r.j.Wrote(3))
	}
	if r.begin(4, w); !r.j.Wrote(4) {
		t.Error("an open file does not count")
	}
}

// A playback removes the only journal that knew of a file, and its node is lost together with the leader.
// The pod that repeats the recovery took the job for one without files.
func TestWroteOutlivesAPlayback(t *testing.T) {
	r := newRig(t)
	r.begin(1)
	if r.back(1, "a"); r.another().j.Wrote(1) {
		t.Error("a playback without files counts")
	}
	r.begin(2)
	r.create("result", "x")
	r.back(1, "b")
	if !r.another().j.Wrote(1) {
		t.Error("the file is forgotten")
	}
}
