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
	"github.com/lampause/lampause/lamd/peer/nodeapi"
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

// largeJob has three epochs of 1,000 pods with 65 ranks each, about job.MaxRanks in all, and eight files
// for every rank.
func largeJob() *scheduler.Job {
	const pods, ranks = 1000, 65
	w := job.Written{Dir: "/var/lib/lampause/node1000/jobs/7/103/pod999", Files: map[string]job.File{}}
	w.Files[image.ManifestName] = job.File{Size: 5 << 20, SHA256: strings.Repeat("f", 64)}
	for r := range ranks {
		w.Ranks = append(w.Ranks, job.Rank(64000+r))
		for e := range job.Epoch(8) {
			w.Files[image.ProcessFile(65000+r, 90+e)] = job.File{Size: 500 << 20, SHA256: strings.Repeat("f", 64)}
		}
	}
	w = image.Brief(w)
	j := &scheduler.Job{ID: 7}
	for n := job.Epoch(101); n <= 103; n++ {
		e, digests := scheduler.Epoch{Epoch: n}, map[job.PodIndex]string{}
		for p := range job.PodIndex(pods) {
			w.Digest = fmt.Sprintf("%032d%032d", n, p)
			digests[p] = w.Digest
			e.Images = append(e.Images, scheduler.PodImage{Pod: p, Written: w, Holders: []job.NodeID{"n1"}})
		}
		e.SetDigest = image.SetDigest(digests)
		j.Epochs = append(j.Epochs, e)
	}
	return j
}

// TestRecordsOfALargeJob: the records of the largest job fit into one answer, and leave most of it for
// what the ranks had printed. A restart still gets the images of the epoch before.
func TestRecordsOfALargeJob(t *testing.T) {
	j := largeJob()
	var held []nodeapi.HeldEpoch
	for _, e := range j.Epochs {
		c, err := nodeapi.Sealed(j, e)
		if t.Logf("a record of %d bytes", len(c.Record)); err != nil || len(c.Record) > nodeapi.MaxBody/64 {
			t.Fatalf("the record of epoch %d is too long, or: %v", e.Epoch, err)
		}
		held = append(held, nodeapi.HeldEpoch{Commit: c, Pods: c.Pods})
	}
	got, err := assemble(map[job.NodeID][]nodeapi.HeldEpoch{"n1": held}, 7, 0)
	if err != nil || !reflect.DeepEqual(got.Epochs, j.Epochs[1:]) {
		t.Fatalf("%d epochs, not the newest two as they were: %v", len(got.Epochs), err)
	}
	if size := got.Newest().Images[0].Written.Size(); size != (65*8*500+5)<<20 {
		t.Errorf("an image of %d bytes", size)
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
