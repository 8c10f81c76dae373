// Package keylock is a lock per key whose waiters honour their context: what is done
// to one pod, or to one image, is done by one request at a time.
package keylock

import (
	"context"
	"fmt"
	"sync"
)

// Locks has a lock for every key. The zero value is ready. It is safe for
// concurrent use.
type Locks[K comparable] struct {
	mu   sync.Mutex // guards below
	held map[K]*holder
}

// holder is the state of a key that is held or waited for.
type holder struct {
	token chan struct{} // capacity 1: full while the key is held
	users int           // holder and waiters
}

// Lock waits for key. The caller calls unlock once.
//
// Expected errors: the context's.
func (k *Locks[K]) Lock(ctx context.Context, key K) (unlock func(), err error) {
	k.mu.Lock()
	h := k.held[key]
	if h == nil {
		h = &holder{token: make(chan struct{}, 1)}
		if k.held == nil {
			k.held = map[K]*holder{}
		}
		k.held[key] = h
	}
	h.users++
	k.mu.Unlock()
	select {
	case h.token <- struct{}{}:
		return func() { <-h.token; k.leave(key, h) }, nil
	case <-ctx.Done():
		k.leave(key, h)
		return nil, fmt.Errorf("wait for another request: %w", ctx.Err())
	}
}

// leave forgets a key that nobody uses any more.
func (k *Locks[K]) leave(key K, h *holder) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if h.users--; h.users == 0 {
		delete(k.held, key)
	}
}

// Users returns how many callers hold key or wait for it.
func (k *Locks[K]) Users(key K) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	if h := k.held[key]; h != nil {
		return h.users
	}
	return 0
}
