package pmi

import (
	"bytes"
	"context"
	"maps"
	"slices"
)

// The key-value space grows with the job, so a copy in each pod's image would grow with its square. With
// Config.Recall an image has only the pod's own puts. Few programs read a key after MPI_Init; for those, the server
// asks for the completed barriers again.

// sameBarriers reports whether two states of a pod have completed the same barriers, and so have the same keys.
func sameBarriers(a, b State) bool {
	return slices.EqualFunc(a.History, b.History, maps.Equal)
}

// needsKeys reports whether the next request of a rank depends on the key-value space.
func needsKeys(in []byte) bool {
	line, _, whole := bytes.Cut(in, []byte("\n"))
	c, err := parse(string(line))
	return whole && err == nil && (c.name == "get" || c.name == "getbyidx" || c.name == "put")
}

// startRecall fetches the keys that an imported state lacks, unless that is under way. Precondition: mu held.
func (s *Server) startRecall() {
	if !s.recalling {
		s.recalling = true
		s.wg.Add(1)
		go s.recall(s.barriers, s.state.barriers()[:s.state.Done])
	}
}

// recall fetches the puts of barriers, and then serves the ranks that have waited for them.
func (s *Server) recall(ctx context.Context, completed []Barrier) {
	defer s.wg.Done()
	keys := map[string]string{}
	for _, b := range completed {
		maps.Copy(keys, b.Puts)
		maps.Copy(keys, s.meet(ctx, b))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.await() || ctx.Err() != nil {
		return
	}
	maps.Copy(keys, s.state.KVS) // of later barriers
	s.state.KVS, s.lacksKeys, s.recalling = keys, false, false
	for _, r := range s.locals() {
		s.consume(s.conns[r])
	}
}
