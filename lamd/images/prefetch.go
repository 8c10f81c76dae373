package images

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/apierror"
	"github.com/lampause/lampause/internal/meter"
	"github.com/lampause/lampause/lamd/nodeapi"
)

// Prefetch receives the pages of an image while another node writes them, so that the Copy that follows has
// little left to do. That Copy waits for it, and does not depend on its success.
//
// Expected errors: those of the other node and of this node's store.
func (k *Keeper) Prefetch(ctx context.Context, r nodeapi.PrefetchRequest) error {
	ctx = k.Board.Attach(ctx, meter.Subject{Job: r.Job, Pod: r.Pod, Epoch: r.Epoch})
	key := imageKey{r.Job, r.Epoch, r.Pod}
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
		k.prefetched.keep(key, got)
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

// prefetches holds the results of Prefetch. The zero value is ready.
type prefetches struct {
	mu sync.Mutex
	of map[imageKey]*image.Prefetched
}

func (p *prefetches) keep(key imageKey, files *image.Prefetched) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of = map[imageKey]*image.Prefetched{}
	}
	for old, unused := range p.of { // the next checkpoint needs their room
		if old.job == key.job && old.pod == key.pod {
			unused.Close()
			delete(p.of, old)
		}
	}
	p.of[key] = files
	time.AfterFunc(prefetchedFor, func() { p.take(key).Close() })
}

// take hands the files of an image over to the caller; nil if there are none.
func (p *prefetches) take(key imageKey) *image.Prefetched {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer delete(p.of, key)
	return p.of[key]
}
