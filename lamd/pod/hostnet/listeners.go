package hostnet

import (
	"net/netip"
	"sync"
	"time"
)

// listenerTTL is how long another pod's answer stands for later connects, as the ranks of a node call the same peers in
// bursts. Any answer can be that old on a busy host.
const listenerTTL = 20 * time.Millisecond

// listenerCache has the real addresses of other pods' listeners. Safe for concurrent use.
type listenerCache struct {
	mu    sync.Mutex // guards below
	since time.Time  // all entries expire together
	at    map[listenerKey]answer
}

// listenerKey is a virtual address in one build of a pod.
type listenerKey struct {
	mac string
	to  netip.AddrPort
}

func (c *listenerCache) find(key listenerKey, now time.Time) (answer, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, ok := c.at[key]
	return found, ok && now.Sub(c.since) < listenerTTL
}

// add leaves out a listener with a substitute port, as its successor at the same virtual address would get another.
func (c *listenerCache) add(key listenerKey, found answer, now time.Time) {
	if !found.At.IsValid() || found.Outside || found.At.Port() != key.to.Port() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.since) >= listenerTTL {
		c.since, c.at = now, map[listenerKey]answer{}
	}
	c.at[key] = found
}
