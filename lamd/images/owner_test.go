package images

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/test/faketime"
)

// stored is a leader that has stored epoch 3.
func stored(t *testing.T) *leading {
	t.Helper()
	l := newLeading(t)
	l.Nodes = func() []job.NodeID { return []job.NodeID{"n1"} }
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
		t.Fatal(err)
	}
	return l
}

// before has something happen before an op.
type before struct {
	Peers
	op nodeapi.SharedOp
	do func() error
}

func (b before) Call(ctx context.Context, node job.NodeID, method, path string, in, out any) error {
	if q, ok := in.(nodeapi.SharedRequest); ok && q.Op == b.op {
		if err := b.do(); err != nil {
			return err
		}
	}
	return b.Peers.Call(ctx, node, method, path, in, out)
}

// TestNodesNameSharedDirectory: a later cluster on the same nodes, which knows the job from its
// images alone, asks the directory whether it runs elsewhere.
func TestNodesNameSharedDirectory(t *testing.T) {
	l := newLeading(t)
	seal := func() {
		t.Helper()
		c, err := nodeapi.Sealed(&l.log, l.log.Epochs[0])
		if err == nil {
			err = l.node.Seal(t.Context(), nodeapi.SealRequest{Commit: c})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	old := l.log
	seal()
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
		t.Fatal(err)
	}
	l.log = old
	seal()                                            // a request from before comes late
	newer, err := nodeapi.Sealed(&old, old.Epochs[1]) // was committed before the directory was named
	if err == nil {
		err = l.node.Seal(t.Context(), nodeapi.SealRequest{Commit: newer})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range []job.Epoch{0, 3, 4} {
		j, err := l.Collect(lamdtest.Context(t), 7, e)
		if err != nil || j.Shared == nil || j.Shared.Dir != l.dir {
			t.Errorf("epoch %d: %+v, %v", e, j.Shared, err)
		}
	}
}

// TestBoundOnceRestartable: whatever becomes of the leader, ranks wait for a directory from which
// another cluster could restart them.
func TestBoundOnceRestartable(t *testing.T) {
	l := newLeading(t)
	apply := l.Apply
	l.Apply = func(ctx context.Context, c scheduler.Command) error {
		if c.Store.In == nil || c.Store.In.Storing == 0 {
			return errors.New("leadership lost")
		}
		return apply(ctx, c)
	}
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err == nil || l.in(t) != 3 {
		t.Fatalf("epoch %d: %v", l.in(t), err)
	}
	if l.beats.heard = nil; l.May(7) {
		t.Error("ranks compute though nobody hears of them")
	}
}

// TestInterruptedSave: the log hears of what was stored, though the user has gone.
func TestInterruptedSave(t *testing.T) {
	l := newLeading(t)
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	defer cancel()
	l.Peers = after{l.Peers, nodeapi.SharedSeal, cancel}
	apply := l.Apply
	l.Apply = func(ctx context.Context, c scheduler.Command) error { return errors.Join(ctx.Err(), apply(ctx, c)) }
	if _, err := l.Save(ctx, 7, 3, l.dir); err != nil || l.log.Shared.Storing != 0 {
		t.Errorf("%+v, %v", l.log.Shared, err)
	}
}

// after has something happen after an op.
type after struct {
	Peers
	op nodeapi.SharedOp
	do func()
}

func (a after) Call(ctx context.Context, node job.NodeID, method, path string, in, out any) error {
	err := a.Peers.Call(ctx, node, method, path, in, out)
	if q, ok := in.(nodeapi.SharedRequest); ok && q.Op == a.op && err == nil {
		a.do()
	}
	return err
}

// TestNotMounted: a directory whose file system is away for a moment is not one that was removed.
func TestNotMounted(t *testing.T) {
	l := stored(t)
	repair := l.hidden(t, l.dir)
	l.log.Shared.FS = strings.Replace(l.log.Shared.FS, " /", " "+l.dir, 1) // as if it had been mounted there
	err := l.beat(lamdtest.Context(t), l.State().Jobs[7])
	if err == nil || !strings.Contains(err.Error(), "not mounted") || l.log.Shared == nil {
		t.Errorf("%+v: %v", l.log.Shared, err)
	}
	repair()
	if err := l.beat(lamdtest.Context(t), l.State().Jobs[7]); err != nil {
		t.Error(err)
	}
}

// TestFileSystem: two of one type are told apart by where they are mounted.
func TestFileSystem(t *testing.T) {
	missing := filepath.Join("proc", "self", "no", "such")
	if on := fileSystem("/" + missing); !strings.HasSuffix(on, " /proc") {
		t.Errorf("on %q", on)
	}
	if on := fileSystem("/no/such"); !strings.HasSuffix(on, " /") {
		t.Errorf("on %q", on)
	}
}

// TestTakenOverWhileStoring: who lost the job to another cluster changes nothing there any more.
func TestTakenOverWhileStoring(t *testing.T) {
	for _, op := range []nodeapi.SharedOp{nodeapi.SharedClaim, nodeapi.SharedSave, nodeapi.SharedSeal} {
		t.Run(string(op), func(t *testing.T) {
			l := stored(t)
			newer := filepath.Join(l.dir, "9")
			l.Peers = before{l.Peers, op, func() error {
				if _, err := os.Stat(newer); err == nil {
					return nil
				}
				return errors.Join(takenOver(l.dir, "two"), os.CopyFS(newer, os.DirFS(filepath.Join(l.dir, "3"))))
			}}
			_, err := l.Save(lamdtest.Context(t), 7, 4, l.dir)
			if err == nil || !strings.Contains(err.Error(), "goes on there") {
				t.Error(err)
			}
			for _, e := range []string{"3", "9"} {
				if _, err := os.Stat(filepath.Join(l.dir, e, "COMMITTED")); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// TestSealWithoutAnImage: an epoch that is not whole any more is not committed.
func TestSealWithoutAnImage(t *testing.T) {
	l := stored(t)
	l.Peers = before{l.Peers, nodeapi.SharedSeal, func() error { return os.RemoveAll(filepath.Join(l.dir, "4", "pod0")) }}
	if _, err := l.Save(lamdtest.Context(t), 7, 4, l.dir); err == nil || l.in(t) != 3 {
		t.Errorf("epoch %d: %v", l.in(t), err)
	}
}

// TestFutureThatWasGivenUp: a job that went back is not restarted from what came after, whose
// files are not there any more, and can be stored again.
func TestFutureThatWasGivenUp(t *testing.T) {
	l := stored(t)
	ctx := lamdtest.Context(t)
	if _, err := l.Save(ctx, 7, 4, l.dir); err != nil {
		t.Fatal(err)
	}
	back := *l.log.Shared
	back.Epochs = []job.Epoch{3}
	l.log.Shared = &back
	if err := l.beat(ctx, l.State().Jobs[7]); err != nil || l.in(t) != 3 {
		t.Errorf("restarted from %d: %v", l.in(t), err)
	}
	if _, err := l.Save(ctx, 7, 4, l.dir); err != nil || l.in(t) != 4 {
		t.Errorf("stored again: epoch %d, %v", l.in(t), err)
	}
}

// TestBackWhileStoring: an epoch that the log gives up while it is stored is not reported as
// stored, and the log is not made to promise it.
func TestBackWhileStoring(t *testing.T) {
	l := stored(t)
	l.Peers = after{l.Peers, nodeapi.SharedSeal, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		back := *l.log.Shared
		back.Epochs = []job.Epoch{3}
		l.log.Shared = &back
	}}
	_, err := l.Save(lamdtest.Context(t), 7, 4, l.dir)
	if err == nil || !strings.Contains(err.Error(), "went back") || !reflect.DeepEqual(l.log.Shared.Epochs, []job.Epoch{3}) {
		t.Errorf("%+v, %v", l.log.Shared, err)
	}
}

// TestLifeElsewhere: images from before a job went on in another cluster are not restarted, as its
// files went on there, and the checkpoints of that life stay.
func TestLifeElsewhere(t *testing.T) {
	l := stored(t)
	ctx := lamdtest.Context(t)
	here := l.log
	if err := errors.Join(takenOver(l.dir, "two"), l.beatAs("two", ended)); err != nil {
		t.Fatal(err)
	}
	if err := l.Take(ctx, l.dir, &here, "three", "one"); apierror.CodeOf(err) != apierror.Busy || !strings.Contains(err.Error(), "`lam restart "+l.dir) {
		t.Error(err)
	}
	l.log.Shared, l.log.Life = nil, "three"
	if _, err := l.Save(ctx, 7, 4, l.dir); err == nil || l.in(t) != 3 {
		t.Errorf("epoch %d: %v", l.in(t), err)
	}
	here.Life = ""
	if err := l.Take(ctx, l.dir, &here, "three", "one"); err != nil {
		t.Errorf("from the directory: %v", err)
	}
}

// beatAs notes what follows a life in another cluster.
func (l *leading) beatAs(life, next string) error {
	_, err := beat(l.dir, life, next, l.log.Shared.Epochs)
	return err
}

// TestRanksStopForRestart: ranks do not go on for as long as after a beat that failed.
func TestRanksStopForRestart(t *testing.T) {
	l := stored(t)
	if !l.May(7) {
		t.Fatal("ranks stand still")
	}
	is, err := runs(l.dir)
	if err = errors.Join(err, replace(l.dir, running{Life: "two", Before: &is})); err != nil {
		t.Fatal(err)
	}
	if err := l.beat(lamdtest.Context(t), l.State().Jobs[7]); err == nil || l.May(7) || l.log.State.Final() {
		t.Errorf("computes: %v, state %s: %v", l.May(7), l.log.State, err)
	}
}

// TestFirstStoreThatFails: a directory in which nothing became whole serves the job's next life,
// and keeps no journals.
func TestFirstStoreThatFails(t *testing.T) {
	l := newLeading(t)
	files := journal.Config{Dirs: []string{t.TempDir()}, Key: "k"}
	l.log.Spec.FilesDirs, l.log.Spec.FilesKey = files.Dirs, files.Key
	if err := os.Mkdir(filepath.Join(files.Dirs[0], journal.PlacePrefix+files.Key), 0o700); err != nil {
		t.Fatal(err)
	}
	repair := l.refusing(t, nodeapi.SharedSeal, apierror.NoSpace)
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err == nil || l.log.Shared != nil {
		t.Fatalf("%+v, %v", l.log.Shared, err)
	}
	if kept, _, err := journal.Needed(files); kept || err != nil {
		t.Errorf("journals kept: %v, %v", kept, err)
	}
	repair()
	l.log.Life = "two"
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil || l.in(t) != 3 {
		t.Errorf("epoch %d: %v", l.in(t), err)
	}
	if kept, _, err := journal.Needed(files); !kept || err != nil {
		t.Errorf("journals kept: %v, %v", kept, err)
	}
}

// TestLateBeat: what was found out about one life of a job is not said of the next.
func TestLateBeat(t *testing.T) {
	for name, c := range map[string]struct {
		retired bool
		then    func(dir string) error
	}{
		"ended":      {true, func(string) error { return nil }},
		"taken over": {false, func(dir string) error { return takenOver(dir, "two") }},
		"removed":    {false, os.RemoveAll},
	} {
		t.Run(name, func(t *testing.T) {
			l := stored(t)
			old := l.State().Jobs[7]
			old.Retired = c.retired
			l.log.Life = "two"
			err := errors.Join(c.then(l.dir), l.beat(lamdtest.Context(t), old))
			if apierror.CodeOf(err) != apierror.Stale || l.log.State.Final() || !bound(&l.log) {
				t.Errorf("%+v, %v", l.log.Shared, err)
			}
		})
	}
}

// TestBusyIsFinal: what one node has heard of another cluster, others would only hear again.
func TestBusyIsFinal(t *testing.T) {
	l := newLeading(t)
	asked := 0
	l.Nodes = func() []job.NodeID { return []job.NodeID{"n1", "n2", "n3"} }
	l.Peers = before{l.Peers, nodeapi.SharedTake, func() error {
		asked++
		return apierror.New(apierror.Busy, "still runs")
	}}
	if err := l.Take(lamdtest.Context(t), l.dir, &l.log, "two", ""); apierror.CodeOf(err) != apierror.Busy || asked != 1 {
		t.Errorf("%v, %d nodes were asked", err, asked)
	}
}

// hangs is the answer of a process that waits for a file server, whatever it is told.
type hangs struct{ until <-chan struct{} }

func (h hangs) Read([]byte) (int, error) {
	<-h.until
	return 0, io.EOF
}

func (hangs) Close() error { return nil }

// TestHangingFileServer: beats that nobody waits for any more do not leave a process each.
func TestHangingFileServer(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var started atomic.Int32
		back := make(chan struct{})
		k := &Keeper{owner: func(context.Context, nodeapi.SharedRequest) (io.ReadCloser, error) {
			started.Add(1)
			return hangs{back}, nil
		}}
		for range 3 {
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), beatMax)
				defer cancel()
				if _, err := k.Shared(ctx, nodeapi.SharedRequest{Op: nodeapi.SharedBeat, Dir: "/scratch", Job: 7}); err == nil {
					t.Error("an answer")
				}
			}()
			time.Sleep(2 * beatMax)
		}
		if close(back); started.Load() != 1 {
			t.Errorf("%d processes", started.Load())
		}
		synctest.Wait()
	})
}

// TestDirectoryOfANewerRelease: its epochs are refused by name, not skipped like damaged ones.
func TestDirectoryOfANewerRelease(t *testing.T) {
	l := stored(t)
	path := filepath.Join(l.dir, "3", "pod0", image.ManifestName)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[8]++ // the version; image/codec.go has the layout
	sum := sha256.Sum256(slices.Concat(b[:40], b[72:]))
	copy(b[40:], sum[:])
	if err := errors.Join(os.Remove(path), os.WriteFile(path, b, 0o600)); err != nil {
		t.Fatal(err)
	}
	dir, err := image.OpenJob(l.dir, 7)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dir.Close() }()
	if _, err := look(dir); !errors.Is(err, image.ErrVersion) {
		t.Error(err)
	}
}
