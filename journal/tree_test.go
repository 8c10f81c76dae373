package journal

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// snapshot describes all files below a directory but the journals.
func snapshot(t *testing.T, dir string) map[string]string {
	t.Helper()
	out, err := Snapshot(dir)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// same fails the test when a tree is not as it was.
func same(t *testing.T, want, got map[string]string) {
	t.Helper()
	for _, d := range Differences(want, got) {
		t.Error(d)
	}
}

// rig is a covered directory, and programs that change it.
type rig struct {
	*testing.T
	dir string
	j   *Journal
}

func newRig(t *testing.T) *rig {
	t.Helper()
	return newRigIn(t, t.TempDir())
}

func newRigIn(t *testing.T, parent string) *rig {
	t.Helper()
	dir := filepath.Join(parent, "work")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return &rig{t, dir, journalOf(t, dir)}
}

func journalOf(t *testing.T, dirs ...string) *Journal {
	t.Helper()
	return journalWith(t, Config{Dirs: dirs, Key: "test", Block: 16})
}

// journalWith opens a journal without its periodic checks. Tests change a journal's state without its lock,
// and expect room to be freed only when they ask for that.
func journalWith(t *testing.T, cfg Config) *Journal {
	t.Helper()
	j := openJournal(t, cfg)
	stopPeriodicChecks(j)
	return j
}

func stopPeriodicChecks(j *Journal) {
	j.StopWatching()
}

// openJournal opens a journal as a pod does, and closes it when the test ends.
func openJournal(t *testing.T, cfg Config) *Journal {
	t.Helper()
	j, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := j.Close(); err != nil {
			t.Error(err)
		}
	})
	return j
}

// beAlone gives the rig the journal of a job with one pod.
func (r *rig) beAlone() {
	r.ok(r.j.Close())
	r.j = journalWith(r.T, Config{Dirs: []string{r.dir}, Key: "test", Block: 16, Alone: true})
}

func (r *rig) at(name string) At { return At{Dir: unix.AT_FDCWD, Name: filepath.Join(r.dir, name)} }

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// put writes to a file as a program does.
func (r *rig) put(name string, flags int, text string) {
	r.Helper()
	fd, err := r.j.Open(r.at(name), flags, 0o644)
	if err != nil {
		r.Fatalf("open %s: %v", name, err)
	}
	f := os.NewFile(uintptr(fd), name)
	if _, err := f.WriteString(text); err != nil {
		r.Fatal(err)
	}
	r.ok(f.Close())
}

func (r *rig) create(name, text string) {
	r.Helper()
	r.put(name, unix.O_WRONLY|unix.O_CREAT|unix.O_TRUNC, text)
}

func (r *rig) add(name, text string) {
	r.Helper()
	r.put(name, unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND, text)
}
func (r *rig) patch(name, text string) { r.Helper(); r.put(name, unix.O_RDWR, text) }
func (r *rig) rename(a, b string)      { r.Helper(); r.ok(r.j.Rename(r.at(a), r.at(b), 0)) }
func (r *rig) swap(a, b string)        { r.Helper(); r.ok(r.j.Rename(r.at(a), r.at(b), unix.RENAME_EXCHANGE)) }
func (r *rig) unlink(a string)         { r.Helper(); r.ok(r.j.Unlink(r.at(a), 0)) }
func (r *rig) rmdir(a string)          { r.Helper(); r.ok(r.j.Unlink(r.at(a), unix.AT_REMOVEDIR)) }
func (r *rig) mkdir(a string)          { r.Helper(); r.ok(r.j.Mkdir(r.at(a), 0o755)) }
func (r *rig) link(a, b string)        { r.Helper(); r.ok(r.j.Link(r.at(a), r.at(b), 0)) }

// removeTree is rm -r.
func (r *rig) removeTree(name string) {
	r.Helper()
	all, err := os.ReadDir(filepath.Join(r.dir, name))
	r.ok(err)
	for _, d := range all {
		if sub := filepath.Join(name, d.Name()); d.IsDir() {
			r.removeTree(sub)
		} else {
			r.unlink(sub)
		}
	}
	r.rmdir(name)
}

func (r *rig) begin(e uint64, w ...Writer) {
	r.Helper()
	notes, err := r.j.Begin(context.Background(), epochOf(e), 0, w)
	r.ok(err)
	for _, n := range notes {
		r.Log(n)
	}
}

func (r *rig) back(e uint64, claim string) []string {
	r.Helper()
	notes, err := r.j.Back(context.Background(), epochOf(e), claim)
	r.ok(err)
	return notes
}
