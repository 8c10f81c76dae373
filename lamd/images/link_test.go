package images

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/test/formattest"
)

// commonNode is testNode with its store in the directory common.
func commonNode(t *testing.T, id job.NodeID, common string) (*Keeper, *http.ServeMux) {
	t.Helper()
	k, err := OpenCommon(id, common, t.TempDir(), nil, lamdtest.Log(t))
	formattest.Must(t, err)
	t.Cleanup(func() { _ = k.Close() })
	mux := http.NewServeMux()
	k.Routes(mux)
	k.owner = inside
	return k, mux
}

// wantLinks makes sure that two directories of images have the same files of pod 0 at epoch 4.
func wantLinks(t *testing.T, a, b string, w job.Written) {
	t.Helper()
	for name := range w.Files {
		x, err1 := os.Stat(filepath.Join(a, "4/pod0", name))
		y, err2 := os.Stat(filepath.Join(b, "4/pod0", name))
		if err := errors.Join(err1, err2); err != nil || !os.SameFile(x, y) {
			t.Errorf("%s in %s is no link: %v", name, b, err)
		}
	}
}

// TestImageIsWrittenOnce: a replica, the shared directory and a restart from there all have the writer's files.
func TestImageIsWrittenOnce(t *testing.T) {
	l, common, ctx := newLeading(t), t.TempDir(), lamdtest.Context(t)
	n1, mux := commonNode(t, "n1", common)
	l.Peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": mux, "n9": nil})
	w := writeSeries(t, n1.store)[1]
	r := nodeapi.CopyRequest{Job: 7, Owner: self(), Epoch: 4, Written: w, From: []job.NodeID{"n9", "n1"}}
	n2, _ := commonNode(t, "n2", common) // it has no peers to ask
	formattest.Must(t, tryCopy(t, n2, r))
	wantLinks(t, n1.Dir(7), n2.Dir(7), w)

	bytes, err := l.Save(ctx, 7, 4, l.dir)
	if err != nil || bytes != w.Size() || l.in(t) != 4 {
		t.Fatalf("%d of %d bytes are new: %v", bytes, w.Size(), err)
	}
	wantLinks(t, n1.Dir(7), l.dir, w)

	formattest.Must(t, os.RemoveAll(common))
	next, _ := commonNode(t, "n1", t.TempDir())
	r.From, r.Urgent, r.Digests = []job.NodeID{job.NodeID(l.dir)}, true, true
	formattest.Must(t, tryCopy(t, next, r))
	wantLinks(t, l.dir, next.Dir(7), w)
}

// TestLinkedImageIsChecked: a recovery finds damage in a linked image, and names its holder.
func TestLinkedImageIsChecked(t *testing.T) {
	common := t.TempDir()
	n1, mux := commonNode(t, "n1", common)
	n2, _ := commonNode(t, "n2", common)
	n2.peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})
	w := writeSeries(t, n1.store)[1]
	f, err := os.OpenFile(filepath.Join(n1.Dir(7), "4/pod0/p1000-3.pages"), os.O_WRONLY, 0)
	formattest.Must(t, err)
	_, err = f.WriteAt([]byte("damage"), 3*4096)
	formattest.Must(t, err, f.Close())
	r := nodeapi.CopyRequest{Job: 7, Owner: self(), Epoch: 4, Written: w, From: []job.NodeID{"n1"}, Urgent: true}
	if out, err := n2.Copy(lamdtest.Context(t), r); err != nil || !out.Hopeless(r) {
		t.Errorf("%+v, %v", out, err)
	}
}

// TestNodeWithoutTheCommonDirectory: such a node uses its state directory, and the others fetch its images.
func TestNodeWithoutTheCommonDirectory(t *testing.T) {
	common := t.TempDir()
	n1, mux := commonNode(t, "n1", filepath.Join(common, "not-mounted"))
	if strings.HasPrefix(n1.Dir(7), common) {
		t.Errorf("its images are in %s", n1.Dir(7))
	}
	n2, _ := commonNode(t, "n2", common)
	n2.peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": mux})
	r := nodeapi.CopyRequest{Job: 7, Owner: self(), Epoch: 3, Written: writeImage(t, n1.store), From: []job.NodeID{"n1"}}
	formattest.Must(t, tryCopy(t, n2, r), verify(t, n2.store))
}
