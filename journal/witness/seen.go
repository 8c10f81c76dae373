package witness

import (
	"maps"
	"slices"
	"sync"
)

// seen collects what is worth reporting at the next epoch. Safe for concurrent use.
type seen struct {
	mu     sync.Mutex
	files  map[string]bool // changed, and outside
	unseen map[string]bool // lines: what may not go back, and why
}

// seenMax bounds the entries of either kind: they are examples.
const seenMax = 16

// add reports whether the line is new, and has found room.
func (s *seen) add(to *map[string]bool, line string) (added bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *to == nil {
		*to = map[string]bool{}
	}
	if added = len(*to) < seenMax && !(*to)[line]; added {
		(*to)[line] = true
	}
	return added
}

// take returns both lists, sorted, and clears them.
func (s *seen) take() (files, unseen []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	files, unseen = slices.Sorted(maps.Keys(s.files)), slices.Sorted(maps.Keys(s.unseen))
	s.files, s.unseen = nil, nil
	return files, unseen
}
