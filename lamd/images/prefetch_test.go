package images

import (
	"bytes"
	"errors"
	"net/http"
	"path"
	"slices"
	"sync"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/lamdtest"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/test/formattest"
)

// sending is an answer that tells when its body begins.
type sending struct {
	http.ResponseWriter
	begun func()
}

func (s sending) Write(b []byte) (int, error) {
	s.begun()
	return s.ResponseWriter.Write(b)
}

// TestPrefetchOfFailedCheckpoint: it ends when the next one begins, or its job is dropped.
func TestPrefetchOfFailedCheckpoint(t *testing.T) {
	k, _ := testNode(t, "n2")
	var ended []job.Epoch
	for _, key := range []imageKey{{7, 3, 0}, {7, 4, 0}, {8, 9, 0}} {
		k.prefetched.begin(key, func() { ended = append(ended, key.epoch) })
	}
	if !slices.Equal(ended, []job.Epoch{3}) {
		t.Errorf("ended: %v", ended)
	}
	if err := k.Drop(t.Context(), nodeapi.DropRequest{Job: 7}); err != nil || !slices.Equal(ended, []job.Epoch{3, 4}) {
		t.Errorf("ended after the drop: %v, %v", ended, err)
	}
}

// TestCopyAfterPrefetch: the copy waits for the pages that are under way, and asks only for the manifest.
func TestCopyAfterPrefetch(t *testing.T) {
	from, mux := testNode(t, "n1")
	to, _ := testNode(t, "n2")
	begun, asked := make(chan struct{}), make(chan string, 8)
	once := sync.OnceFunc(func() { close(begun) })
	to.peers = lamdtest.Peers(t, lamdtest.Nodes{"n1": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- path.Base(r.URL.Path)
		mux.ServeHTTP(sending{w, once}, r)
	})})
	dir, err := from.store.CreateJob(7, -1, -1)
	formattest.Must(t, err)
	defer func() { _ = dir.Close() }()
	w, err := dir.Create(image.Identity{Job: 7, Epoch: 3, Incarnation: 1}, image.Options{})
	formattest.Must(t, err)
	p, err := w.Process(1000)
	formattest.Must(t, err)
	formattest.Must(t, errors.Join(p.Write(0x10000, bytes.Repeat([]byte{1}, 3<<20)), p.Close()))
	ctx, prefetched := lamdtest.Context(t), make(chan error, 1)
	go func() {
		prefetched <- to.Prefetch(ctx, nodeapi.PrefetchRequest{Job: 7, Epoch: 3, From: "n1", Owner: self()})
	}()
	select {
	case <-begun:
	case err := <-prefetched:
		t.Fatalf("the prefetch ends before the writer: %v", err)
	}
	written, err := w.Commit(ctx, &image.Manifest{Processes: []image.Process{{PID: 1000, Threads: []image.Thread{{TID: 1000}}}}})
	formattest.Must(t, err)
	formattest.Must(t, tryCopy(t, to, nodeapi.CopyRequest{Job: 7, Epoch: 3, Owner: self(), Written: image.Brief(written), From: []job.NodeID{"n1"}}))
	formattest.Must(t, errors.Join(<-prefetched, verify(t, to.store)))
	if got := []string{<-asked, <-asked}; !slices.Equal(got, []string{"0", image.ManifestName}) || len(asked) > 0 {
		t.Errorf("asked for %v and %d more", got, len(asked))
	}
}
