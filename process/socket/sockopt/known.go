package sockopt

import (
	"encoding/binary"
	"sync"
)

// Known saves work on many sockets of one network namespace, which mostly have equal options. Those share one
// map, which nobody may change then. The zero value is empty. It is safe for concurrent use.
type Known struct {
	maps  memo[map[string]int]
	calls memo[[]value] // what new sockets need
}

// value is an option with its value.
type value struct {
	*option
	n int
}

// memo has a result for each list of values.
type memo[T any] struct {
	mu sync.RWMutex
	by map[string]T
}

// get returns the result for values; compute makes it if it is missing. found is false then.
func (m *memo[T]) get(kind Kind, family int, values []value, compute func() (T, error)) (result T, found bool, err error) {
	key := append(make([]byte, 0, 1024), byte(kind), byte(family))
	for _, v := range values {
		key = binary.AppendVarint(append(append(key, v.name...), 0), int64(v.n))
	}
	m.mu.RLock()
	result, found = m.by[string(key)]
	if m.mu.RUnlock(); found {
		return result, true, nil
	}
	if result, err = compute(); err != nil {
		return result, false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.by == nil {
		m.by = map[string]T{}
	}
	m.by[string(key)] = result
	return result, false, nil
}

// share returns values as a map. k may be nil.
func (k *Known) share(values []value) map[string]int {
	build := func() (map[string]int, error) {
		m := make(map[string]int, len(values))
		for _, v := range values {
			m[v.name] = v.n
		}
		return m, nil
	}
	if k == nil {
		k = &Known{}
	}
	m, _, _ := k.maps.get(0, 0, values, build) //nolint:errcheck // build has none
	return m
}

// writeNew sets the options of a new socket. New sockets are all alike, so only the first one is asked what it has.
func (k *Known) writeNew(s Socket, values []value) error {
	differed, found, err := k.calls.get(s.Kind, s.Family, values, func() ([]value, error) { return s.setAll(values) })
	for i := 0; found && err == nil && i < len(differed); i++ {
		err = s.force(differed[i])
	}
	return err
}
