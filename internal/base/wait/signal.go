package wait

import "sync"

// Signal wakes all goroutines that wait for a change. The zero value is ready. Safe for concurrent use.
type Signal struct {
	mu   sync.Mutex    // guards below
	next chan struct{} // nil until Next is called
}

// Next returns a channel that the next Broadcast closes. Call it before reading what may change.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Broadcast announces a change. It does not block.
func (s *Signal) Broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
