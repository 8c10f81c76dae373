package images

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
)

// Prefetch receives the pages of an image while another node writes them, so that the Copy that follows has
// little left to do. That Copy waits for it, and does not depend on its success.
//
// Expected errors: those of the other node and of this node's store.
func (k *Keeper) Prefetch(ctx context.Context, r nodeapi.PrefetchRequest) error {
	ctx = k.Board.Attach(ctx, meter.Subject{Job: r.Job, Pod: r.Pod, Epoch: r.Epoch})
	key := imageKey{r.Job, r.Epoch, r.Pod}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := k.prefetched.begin(key, cancel)
	defer k.prefetched.expire(p)
	unlock, err := k.copying.Lock(ctx, key)
	if err != nil {
		return fmt.Errorf("prefetch image: %w", err)
	}
	defer unlock()
	dir, err := k.store.CreateJob(r.Job, int(r.UID), int(r.GID))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	body, err := k.peers.Open(ctx, r.From, fmt.Sprintf("/v1/images/%d/%d/%d", r.Job, r.Epoch, r.Pod))
	if err != nil {
		return fmt.Errorf("prefetch image: %w", err)
	}
	defer func() { _ = body.Close() }()
	got, err := dir.Prefetch(ctx, body, image.Options{Direct: k.bypassCache(), Memory: k.Memory})
	if err == nil {
		k.prefetched.keep(p, got)
	}
	return err
}

// bypassCache reports whether replicas are written past the page cache.
func (k *Keeper) bypassCache() bool { return k.Idle == nil || !k.Idle() }

// serveGrowing sends an image while it is written. A stream that ends early costs only its files.
func (k *Keeper) serveGrowing(w http.ResponseWriter, r *http.Request) {
	dir, key, err := k.imageOf(r)
	if err != nil {
		apierror.Write(w, err)
		return
	}
	defer func() { _ = dir.Close() }()
	_ = http.NewResponseController(w).Flush() // the first bytes may be long in coming
	if dir.Follow(r.Context(), key.epoch, key.pod, w) != nil {
		panic(http.ErrAbortHandler) // so that the other node drops what it has
	}
}

// prefetchedFor is how long prefetched files wait for their Copy, which does not come if the checkpoint fails.
const prefetchedFor = time.Minute

// prefetch is a Prefetch under way, or its result.
type prefetch struct {
	key    imageKey
	cancel context.CancelFunc
	files  *image.Prefetched // nil until they are all here
}

// prefetches holds the newest prefetch of each pod. The zero value is ready.
type prefetches struct {
	mu  sync.Mutex
	all []*prefetch
}

// begin adds a prefetch. An earlier one of that pod is of a checkpoint that failed, and this one needs its room.
func (s *prefetches) begin(key imageKey, cancel context.CancelFunc) *prefetch {
	s.drop(func(p *prefetch) bool {
		return p.key.job == key.job && p.key.pod == key.pod && p.key.epoch <= key.epoch
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &prefetch{key: key, cancel: cancel}
	s.all = append(s.all, p)
	return p
}

// keep takes ownership of the result of p.
func (s *prefetches) keep(p *prefetch, files *image.Prefetched) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.all, p) {
		p.files = files
	} else {
		files.Close()
	}
}

// expire drops p after prefetchedFor.
func (s *prefetches) expire(p *prefetch) {
	time.AfterFunc(prefetchedFor, func() { s.drop(func(q *prefetch) bool { return q == p }) })
}

// drop ends the prefetches that match, and frees their files.
func (s *prefetches) drop(match func(*prefetch) bool) {
	var gone []*prefetch
	s.mu.Lock()
	s.all = slices.DeleteFunc(s.all, func(p *prefetch) bool {
		if match(p) {
			gone = append(gone, p)
		}
		return match(p)
	})
	s.mu.Unlock()
	for _, p := range gone {
		p.cancel()
		p.files.Close()
	}
}

// take hands the files of an image over to the caller; nil if there are none.
func (s *prefetches) take(key imageKey) (files *image.Prefetched) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.all, func(p *prefetch) bool { return p.key == key }); i >= 0 {
		files, s.all[i].files = s.all[i].files, nil
	}
	return files
}
