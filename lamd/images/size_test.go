package images

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// TestListingReadsNoPages: the index of an image is 1/512 of its memory, too much for the seconds that a
// listing has. This page file is all zeroes, which whoever reads any of it would notice. One that is cut
// short or missing is noticed without reading.
func TestListingReadsNoPages(t *testing.T) {
	n, _ := testNode(t, "n1")
	w := writeImage(t, n.store)
	dir, err := n.store.Job(7)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dir.Close() }()
	name := image.ProcessFile(1000, 3)
	path, size := filepath.Join(w.Dir, name), w.Files[name].Size
	if err := errors.Join(dir.MarkCommitted(heldOf(t, 3, "a").Commit), os.Remove(path)); err != nil {
		t.Fatal(err)
	}
	listed := func() bool {
		held, err := heldEpochs(dir, nil)
		if err != nil || len(held) != 1 {
			t.Fatalf("%+v, %v", held, err)
		}
		return held[0].Pods[0] == w.Digest
	}
	if listed() {
		t.Error("listed without its page file")
	}
	for _, has := range []int64{size - 1, size} {
		if err := os.WriteFile(path, make([]byte, has), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := listed(); got != (has == size) {
			t.Errorf("with %d of %d bytes: listed %v", has, size, got)
		}
	}
	if err := verify(t, n.store); !image.IsDamage(err) {
		t.Errorf("the check before its use: %v", err)
	}
}

// TestRecordOfALargePod: with 128 ranks in 8 files each, the records of 500 such pods fit into a request.
// A restart still gets the files of the epoch before.
func TestRecordOfALargePod(t *testing.T) {
	j := scheduler.Job{ID: 7}
	for e := job.Epoch(101); e <= 103; e++ {
		w := job.Written{Digest: fmt.Sprint(e), Files: map[string]job.File{}}
		for r := range 128 {
			w.Ranks = append(w.Ranks, job.Rank(64000+r))
			for back := range job.Epoch(8) {
				w.Files[image.ProcessFile(65000+r, e-back)] = job.File{Size: 500 << 20, SHA256: strings.Repeat("f", 64)}
			}
		}
		j.Epochs = append(j.Epochs, scheduler.Epoch{
			Epoch: e, SetDigest: image.SetDigest(map[job.PodIndex]string{0: w.Digest}),
			Images: []scheduler.PodImage{{Written: w, Holders: []job.NodeID{"n1"}}},
		})
	}
	var held []nodeapi.HeldEpoch
	for _, e := range j.Epochs {
		c, err := nodeapi.Sealed(&j, e)
		if t.Logf("%d bytes a pod", len(c.Record)); err != nil || len(c.Record) > nodeapi.MaxBody/500 {
			t.Errorf("the record of epoch %d is too long, or: %v", e.Epoch, err)
		}
		held = append(held, nodeapi.HeldEpoch{Commit: c, Pods: c.Pods})
	}
	got, err := assemble(map[job.NodeID][]nodeapi.HeldEpoch{"n1": held}, 7, 0)
	if err != nil || !reflect.DeepEqual(got.Epochs, j.Epochs[1:]) {
		t.Errorf("%d epochs, not the newest two as they were: %v", len(got.Epochs), err)
	}
}

// TestRecordTravelsOnce: a restart asks all nodes, and the record grows with their number, so it is taken
// from one of them. A node that fails to send it counts as one that did not answer.
func TestRecordTravelsOnce(t *testing.T) {
	n, mux := testNode(t, "n1")
	w := writeImage(t, n.store)
	c, err := nodeapi.Sealed(
		&scheduler.Job{ID: 7, Epochs: []scheduler.Epoch{{Epoch: 3, Images: []scheduler.PodImage{{Written: w}}}}},
		scheduler.Epoch{Epoch: 3, Images: []scheduler.PodImage{{Written: w}}})
	if err = errors.Join(err, n.Seal(t.Context(), nodeapi.SealRequest{Commit: c})); err != nil {
		t.Fatal(err)
	}
	var sent atomic.Int32
	counting := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, r)
		if bytes.Contains(answer.Body.Bytes(), c.Record) && sent.Add(1) == 1 {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = answer.Body.WriteTo(w)
	})
	at := lamdtest.Nodes{"n1": counting, "n2": counting, "n3": counting, "n4": counting, "n5": counting}
	s := &Stores{Nodes: func() []job.NodeID { return slices.Collect(maps.Keys(at)) }, Peers: lamdtest.Peers(t, at), Log: lamdtest.Log(t)}
	j, err := s.Collect(lamdtest.Context(t), 7, 0)
	if err != nil {
		t.Fatal(err)
	}
	if holders := j.Epochs[0].Images[0].Holders; sent.Load() != 2 || len(holders) != 4 {
		t.Errorf("the record was sent %d times; holders %v", sent.Load(), holders)
	}
}
