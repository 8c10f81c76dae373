package images

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/lamd/internal/leftover"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

func TestForgottenImages(t *testing.T) {
	running := func() *scheduler.Job {
		return &scheduler.Job{
			ID: 7, State: job.Running, LastEpoch: 6, Epochs: []scheduler.Epoch{{Epoch: 3}, {Epoch: 5}}, Tentative: &scheduler.TentativeEpoch{Epoch: 6},
		}
	}
	have := []job.Epoch{1, 3, 4, 5, 6, 7}
	for name, c := range map[string]struct {
		change func(*scheduler.Job)
		other  bool
		want   []job.Epoch
	}{
		"running":             {want: []job.Epoch{1, 4}},
		"no checkpoint":       {change: func(j *scheduler.Job) { j.Tentative = nil }, want: []job.Epoch{1, 4, 6}},
		"recovering":          {change: func(j *scheduler.Job) { j.State = job.Recovering }, want: []job.Epoch{1, 4}},
		"an older state":      {change: func(j *scheduler.Job) { j.LastEpoch, j.Epochs, j.Tentative = 0, nil, nil }},
		"ended, not put away": {change: func(j *scheduler.Job) { j.State, j.Epochs = job.Done, nil }},
		"ended":               {change: func(j *scheduler.Job) { j.State, j.Epochs, j.Retired = job.Done, nil, true }, want: []job.Epoch{0}},
		"kept for a restart": {change: func(j *scheduler.Job) {
			j.State, j.Retired, j.KeepImages, j.Tentative = job.Failed, true, true, nil
		}, want: []job.Epoch{1, 4, 6}},
		"unknown to the log": {other: true},
	} {
		j := running()
		if c.change != nil {
			c.change(j)
		}
		st := &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}}
		id := job.ID(7)
		if c.other {
			id = 8
		}
		if got := forgotten(st, id, have); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
	if forgotten(nil, 7, have) != nil {
		t.Error("without a state nothing is known")
	}
}

// What a node missed is swept; what the log counts on stays.
func TestSweep(t *testing.T) {
	n, _ := testNode(t, "n1")
	writeImage(t, n.store) // epoch 3
	j := &scheduler.Job{ID: 7, State: job.Running, LastEpoch: 5, Epochs: []scheduler.Epoch{{Epoch: 3}}}
	state := func() *scheduler.State { return &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}} }
	n.sweep(lamdtest.Context(t), state)
	if err := verify(t, n.store); err != nil {
		t.Fatalf("the newest epoch is gone: %v", err)
	}
	j.Epochs = []scheduler.Epoch{{Epoch: 5}}
	n.sweep(lamdtest.Context(t), state)
	if have, err := n.stored(7); err != nil || len(have) != 0 {
		t.Errorf("stored: %v, %v", have, err)
	}
}

// A node that the pods of a job have left hears nothing of its end, but finds in the log that
// nobody goes back to its files.
func TestSweepJournals(t *testing.T) {
	n, _ := testNode(t, "n1")
	writeImage(t, n.store)
	files := makeJournals(t, "k")
	noteFiles(t, n, 7, files)
	j := &scheduler.Job{ID: 7, State: job.Done, Retired: true, KeepImages: true}
	state := func() *scheduler.State { return &scheduler.State{Jobs: map[job.ID]*scheduler.Job{7: j}} }
	for _, keep := range []bool{true, false} {
		j.KeepImages = keep
		n.sweep(lamdtest.Context(t), state)
		if journalsIn(t, files) != keep {
			t.Errorf("the job can be restarted: %t, it has journals: %t", keep, !keep)
		}
	}
}

// The journals of a job that was stored in a shared directory are those of its later lives. Its
// own end leaves none.
func TestSweepStored(t *testing.T) {
	for _, state := range []job.State{job.Failed, job.Done} {
		l := newLeading(t)
		files := makeJournals(t, "k")
		l.log.Spec.Files, l.log.Spec.FilesDirs, l.log.Spec.FilesKey = string(job.FilesUndo), files.Dirs, files.Key
		noteFiles(t, l.node, 7, files)
		if _, err := l.Save(lamdtest.Context(t), 7, 4, l.dir); err != nil {
			t.Fatal(err)
		}
		l.log.State, l.log.Retired = state, true
		l.node.sweep(lamdtest.Context(t), l.State)
		if has := journalsIn(t, files); has != (state == job.Failed) {
			t.Errorf("%s: it has journals: %t", state, has)
		}
		if _, err := os.Stat(l.node.Dir(7)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("images: %v", err)
		}
	}
}

// A file server that hangs keeps the journals of one job, and the images of none.
func TestDropBesideHanging(t *testing.T) {
	n, _ := testNode(t, "n1")
	writeImage(t, n.store)
	noteFiles(t, n, 7, journal.Config{Dirs: []string{"/data"}, Key: hanging})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Drop(ctx, nodeapi.DropRequest{Job: 7}) }()
	for have := []job.Epoch{0}; len(have) > 0; time.Sleep(time.Millisecond) {
		var err error
		if have, err = n.stored(7); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Drop(t.Context(), nodeapi.DropRequest{Job: 8}); err != nil {
		t.Error(err)
	}
	if len(ended) > 0 {
		t.Error("the other job had to wait")
	}
	cancel()
	if err := <-ended; err == nil {
		t.Error("nobody says that journals stay")
	}
}

func makeJournals(t *testing.T, key string) journal.Config {
	t.Helper()
	files := journal.Config{Dirs: []string{filepath.Join(t.TempDir(), "work")}, Key: key}
	err := os.Mkdir(files.Dirs[0], 0o700)
	if err != nil {
		t.Fatal(err)
	}
	j, err := journal.Open(files)
	if err == nil {
		err = j.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func journalsIn(t *testing.T, files journal.Config) bool {
	t.Helper()
	has, err := filepath.Glob(filepath.Join(filepath.Dir(files.Dirs[0]), journal.PlacePrefix+"*"))
	if err != nil {
		t.Fatal(err)
	}
	return len(has) > 0
}

func noteFiles(t *testing.T, n *Keeper, id job.ID, files journal.Config) {
	t.Helper()
	err := leftover.Note(n.Dir(id), &job.Spec{Files: string(job.FilesUndo), FilesDirs: files.Dirs, FilesKey: files.Key, UID: uint32(os.Geteuid())}) //nolint:gosec // a user
	if err != nil {
		t.Fatal(err)
	}
}
