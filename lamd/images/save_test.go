package images

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// leading is a leader whose log has epochs 3 and 4 of job 7, of which n1 has the images.
type leading struct {
	*Stores
	node *Keeper // n1
	dir  string  // a shared one

	mu      sync.Mutex // guards below
	log     scheduler.Job
	index   uint64
	charged []scheduler.Charge
}

// inside does without a process of the owner's own.
func inside(ctx context.Context, r nodeapi.SharedRequest) (io.ReadCloser, error) {
	var out bytes.Buffer
	if err := serveOwner(ctx, r, &out); err != nil {
		return nil, told(r.Dir, err)
	}
	return io.NopCloser(&out), nil
}

func newLeading(t *testing.T) *leading {
	t.Helper()
	k, mux := testNode(t, "n1")
	k.owner = inside
	l := &leading{node: k, dir: t.TempDir(), log: scheduler.Job{ID: 7, Key: "k7", Life: "one", Spec: job.Spec{UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}}}
	for i, w := range writeSeries(t, k.store) {
		l.log.Epochs = append(l.log.Epochs, scheduler.Epoch{
			Epoch: job.Epoch(3 + i), Images: []scheduler.PodImage{{Written: w, Holders: []job.NodeID{"n9", "n1"}}},
		})
	}
	l.Stores = &Stores{
		Nodes: func() []job.NodeID { return []job.NodeID{"n9", "n1"} },
		Peers: lamdtest.Peers(t, lamdtest.Nodes{"n1": mux, "n9": nil}), Log: lamdtest.Log(t),
		State: func() *scheduler.State {
			l.mu.Lock()
			defer l.mu.Unlock()
			j := l.log
			return &scheduler.State{Index: l.index, Jobs: map[job.ID]*scheduler.Job{7: &j}}
		},
		Apply: func(_ context.Context, c scheduler.Command) error {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.index++
			if c.Charge != nil {
				l.charged = append(l.charged, *c.Charge)
				return nil
			}
			if c.End != nil && c.End.Life == l.log.Life {
				l.log.State = job.Failed
				return nil
			}
			if c.End != nil || c.Store.Life != l.log.Life || !reflect.DeepEqual(l.log.Shared, c.Store.Was) {
				return apierror.New(apierror.Stale, "changed meanwhile")
			}
			l.log.Shared = c.Store.In
			return nil
		},
		Term: func() (uint64, bool) { return 1, true },
	}
	return l
}

// in returns the newest epoch that can be restarted from the directory, 0 for none.
func (l *leading) in(t *testing.T) job.Epoch {
	t.Helper()
	j, _, err := l.From(lamdtest.Context(t), l.dir, nodeapi.Owner{UID: l.log.Spec.UID, GID: l.log.Spec.GID}, 0)
	if err != nil {
		return 0
	}
	for _, h := range j.Newest().Images[0].Holders {
		if h != job.NodeID(l.dir) {
			t.Errorf("images are at %s", h)
		}
	}
	return j.Newest().Epoch
}

// TestSave: a node that lives takes over from one that does not. The log says before what the
// files have to be able to go back to, and older epochs go but for one.
func TestSave(t *testing.T) {
	l := newLeading(t)
	whole, err := l.Save(lamdtest.Context(t), 7, 3, l.dir)
	if err != nil || l.in(t) != 3 {
		t.Fatalf("epoch %d: %v", l.in(t), err)
	}
	part, err := l.Save(lamdtest.Context(t), 7, 4, l.dir)
	if err != nil || l.in(t) != 4 || part == 0 || part >= whole {
		t.Errorf("epoch %d, %d bytes after %d: %v", l.in(t), part, whole, err)
	}
	if s := l.log.Shared; s == nil || !slices.Equal(s.Epochs, []job.Epoch{3, 4}) || s.Storing != 0 {
		t.Errorf("the log says %+v", s)
	}
	if c := l.charged; len(c) != 2 || c[1].Epoch != 4 || !c[1].Store || c[1].Parts.Bytes != part || c[1].MS <= 0 {
		t.Errorf("charged %+v", c)
	}
	if _, err := l.Save(lamdtest.Context(t), 7, 5, l.dir); apierror.CodeOf(err) != apierror.Stale {
		t.Errorf("an epoch that the log does not have: %v", err)
	}
	j, _, err := l.From(lamdtest.Context(t), l.dir, nodeapi.Owner{UID: l.log.Spec.UID, GID: l.log.Spec.GID}, 0)
	if err != nil || len(j.Epochs) != 2 || j.Epochs[0].Epoch != 3 {
		t.Errorf("no way back behind epoch 4: %+v, %v", j.Epochs, err)
	}
}

// TestSaveThatFails: whatever goes wrong, the epoch before can be restarted, the log is as it
// was, and the next try succeeds.
func TestSaveThatFails(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(t *testing.T, l *leading) (repair func())
		want  string
	}{
		"no space": {func(t *testing.T, l *leading) func() { return l.refusing(t, nodeapi.SharedSave, apierror.NoSpace) }, "told so"},
		"no commit": {func(t *testing.T, l *leading) func() {
			return l.refusing(t, nodeapi.SharedSeal, apierror.Refused)
		}, "told so"},
		"nodes lost": {func(t *testing.T, l *leading) func() {
			peers := l.Peers
			l.Peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": nil, "n9": nil})
			return func() { l.Peers = peers }
		}, "n9: "},
		"another directory": {func(t *testing.T, l *leading) func() { return l.hidden(t, l.dir) }, "is not to be seen there"},
		"not mounted": {func(t *testing.T, l *leading) func() {
			away := l.hidden(t, filepath.Join(l.dir, keyName))
			return away
		}, "other files"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeading(t)
			if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
				t.Fatal(err)
			}
			was := l.log.Shared
			repair := c.spoil(t, l)
			_, err := l.Save(lamdtest.Context(t), 7, 4, l.dir)
			if err == nil || !strings.Contains(err.Error(), c.want) || !reflect.DeepEqual(l.log.Shared, was) {
				t.Errorf("%v; the log says %+v", err, l.log.Shared)
			}
			repair()
			if e := l.in(t); e != 3 {
				t.Errorf("epoch %d is there", e)
			}
			if _, err := l.Save(lamdtest.Context(t), 7, 4, l.dir); err != nil || l.in(t) != 4 {
				t.Errorf("the next try: epoch %d, %v", l.in(t), err)
			}
		})
	}
}

// refusing has n1 refuse an op.
func (l *leading) refusing(t *testing.T, op nodeapi.SharedOp, code apierror.Code) (repair func()) {
	t.Helper()
	peers := l.Peers
	l.Peers = refusals{peers, op, apierror.New(code, "told so")}
	return func() { l.Peers = peers }
}

type refusals struct {
	Peers
	op  nodeapi.SharedOp
	err error
}

func (r refusals) Call(ctx context.Context, node job.NodeID, method, path string, in, out any) error {
	if q, ok := in.(nodeapi.SharedRequest); ok && q.Op == r.op {
		return r.err
	}
	return r.Peers.Call(ctx, node, method, path, in, out)
}

// hidden takes a file away for a while.
func (l *leading) hidden(t *testing.T, path string) (repair func()) {
	t.Helper()
	if err := os.Rename(path, path+".away"); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := os.Rename(path+".away", path); err != nil {
			t.Error(err)
		}
	}
}

// TestForeignDirectory: what belongs to another job, or to nobody, stays as it is.
func TestForeignDirectory(t *testing.T) {
	l := newLeading(t)
	l.Nodes = func() []job.NodeID { return []job.NodeID{"n1"} }
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
		t.Fatal(err)
	}
	l.log.Key = "k8"
	if _, err := l.Save(lamdtest.Context(t), 7, 4, l.dir); err == nil || !strings.Contains(err.Error(), "another job") {
		t.Errorf("of another job: %v", err)
	}
	l.dir = t.TempDir()
	if err := os.WriteFile(filepath.Join(l.dir, "thesis"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Save(lamdtest.Context(t), 7, 4, l.dir); err == nil || !strings.Contains(err.Error(), "other files") {
		t.Errorf("with other files: %v", err)
	}
}

// TestRightsInSharedDirectory: root's daemon writes with the rights of the job's owner, and
// takes no job from a directory where others could write.
func TestRightsInSharedDirectory(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root's daemon has rights that an owner lacks")
	}
	l := newLeading(t)
	l.node.owner = l.node.asOwner
	l.log.Spec.UID, l.log.Spec.GID = 1500, 1500
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("in root's directory: %v", err)
	}
	l.log.Spec.UID, l.log.Spec.GID = 0, 0
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(filepath.Join(l.dir, "3"), 1500, 1500); err != nil {
		t.Fatal(err)
	}
	_, _, err := l.From(lamdtest.Context(t), l.dir, nodeapi.Owner{}, 0)
	if err == nil || !strings.Contains(err.Error(), "belongs to uid 1500") {
		t.Errorf("an epoch of another user: %v", err)
	}
}

// TestCopyFromSharedDirectory: a node takes an image from there as it does from a node, and
// tells one that is damaged from one that it does not see.
func TestCopyFromSharedDirectory(t *testing.T) {
	l := newLeading(t)
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
		t.Fatal(err)
	}
	n, _ := testNode(t, "n2")
	from := []job.NodeID{job.NodeID(l.dir)}
	s := &l.log.Spec
	r := nodeapi.CopyRequest{
		Job: 12, Epoch: 3, Written: l.log.Epochs[0].Images[0].Written, From: from, Urgent: true, Digests: true, Owner: nodeapi.Owner{UID: s.UID, GID: s.GID},
	}
	page := filepath.Join(l.dir, "3", "pod0", "p1000-3.pages")
	for _, c := range []struct {
		name    string
		spoil   func() error
		damaged bool
	}{
		{"not seen", func() error { return os.Rename(l.dir, l.dir+".away") }, false},
		{"damaged", func() error { return errors.Join(os.Rename(l.dir+".away", l.dir), os.Truncate(page, 5000)) }, true},
	} {
		if err := c.spoil(); err != nil {
			t.Fatal(err)
		}
		out, err := n.Copy(lamdtest.Context(t), r)
		if err != nil || out.Failed == "" || out.Hopeless(r) != c.damaged {
			t.Errorf("%s: %+v, %v", c.name, out, err)
		}
	}
	if _, err := l.Save(lamdtest.Context(t), 7, 4, l.dir); err != nil {
		t.Fatal(err)
	}
	r.Epoch, r.Written = 4, l.log.Epochs[1].Images[0].Written
	if err := tryCopy(t, n, r); err != nil {
		t.Error(err)
	}
}

// TestRanksWaitForSharedDirectory: ranks that another cluster could restart compute while it
// hears of them. A directory that was removed binds nobody, and a job that was taken over ends.
func TestRanksWaitForSharedDirectory(t *testing.T) {
	l := newLeading(t)
	l.log.Life = "one"
	l.Nodes = func() []job.NodeID { return []job.NodeID{"n1"} }
	if _, err := l.Save(lamdtest.Context(t), 7, 3, l.dir); err != nil {
		t.Fatal(err)
	}
	if !l.May(7) {
		t.Error("ranks stand still though the directory was written")
	}
	if l.beats.heard = nil; l.May(7) {
		t.Error("a new leader was not heard yet")
	}
	ctx, cancel := context.WithCancel(lamdtest.Context(t))
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = l.Beat(ctx)
	}()
	lamdtest.Eventually(t, "ranks compute", func() bool { return l.May(7) })
	cancel()
	<-done
	if err := errors.Join(takenOver(l.dir, "two"), l.beat(lamdtest.Context(t), l.State().Jobs[7])); err != nil || !l.State().Jobs[7].State.Final() {
		t.Errorf("the job was taken over and goes on here, too: %v", err)
	}
	if err := errors.Join(os.RemoveAll(l.dir), l.beat(lamdtest.Context(t), l.State().Jobs[7])); err != nil || l.log.Shared != nil {
		t.Errorf("bound to a directory that was removed: %v", err)
	}
}
