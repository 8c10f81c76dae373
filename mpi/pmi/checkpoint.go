package pmi

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/lampause/lampause/job"
)

// Pause stops the server: from its return until Resume nothing is read from or
// written to a rank, and no barrier is counted. Pausing twice is one pause.
func (s *Server) Pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = true
}

// Resume lets a paused server continue. After an Import it first posts again the barriers that were open in
// the imported state.
func (s *Server) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.paused {
		return
	}
	if s.cfg.BeforeResume != nil {
		s.cfg.BeforeResume()
	}
	s.paused = false
	if s.imported {
		s.imported = false
		s.step(OnRestore{Now: s.now()})
	}
	for _, r := range s.locals() {
		s.consume(s.conns[r])
	}
	for _, r := range s.gone {
		s.step(OnGone{Rank: r})
	}
	s.gone = nil
	s.resumed.Broadcast()
}

// Export returns the state of the server and of the ranks' socketpairs, as
// bytes for the pod's image; Import takes them.
// Precondition: the server is paused and every living rank is frozen.
//
// Expected errors: a failure of a socketpair; the server is as it was then.
func (s *Server) Export() ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.paused {
		return nil, fmt.Errorf("pmi: export: the server is not paused")
	}
	b := blob{Version: blobVersion, State: s.state, Pipes: map[job.Rank]inFlight{}}
	if s.lacksKeys || s.cfg.Recall && s.state.Done > 0 && len(s.conns) < s.cfg.Size {
		b.Version, b.State.KVS = blobWithoutKeys, map[string]string{}
	}
	for _, r := range s.locals() {
		c := s.conns[r]
		unread, err := c.drain()
		if len(unread) > 0 {
			if perr := c.reply(string(unread)); perr != nil {
				return nil, fmt.Errorf("pmi: export: rank %d: put back: %w", r, perr)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("pmi: export: rank %d: %w", r, err)
		}
		b.Pipes[r] = inFlight{FromRank: slices.Clone(c.in), ToRank: unread}
	}
	out, err := json.Marshal(b)
	if err != nil {
		return nil, fmt.Errorf("pmi: export: %w", err)
	}
	return out, nil
}

// Import sets the server and the socketpairs back to an exported state: the bytes
// in flight are replaced by those of the epoch, and outstanding barriers are
// forgotten. Size, mapping and name stay those of this server.
// Precondition: as for Export.
//
// Expected errors: a malformed blob or a blob of other ranks (nothing is changed), or a failure of a
// socketpair (the ranks of this pod are lost).
func (s *Server) Import(data []byte) error {
	b, err := decodeBlob(data)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.paused {
		return fmt.Errorf("pmi: import: the server is not paused")
	}
	if len(b.State.Ranks) != len(s.conns) {
		return fmt.Errorf("pmi: import: state of %d ranks, the pod has %d", len(b.State.Ranks), len(s.conns))
	}
	for r := range s.conns {
		if b.State.Ranks[r] == nil {
			return fmt.Errorf("pmi: import: no state of rank %d", r)
		}
	}
	s.endBarriers()
	s.barriers, s.endBarriers = context.WithCancel(context.Background())
	b.State.Size, b.State.Mapping, b.State.Job = s.state.Size, s.state.Mapping, s.state.Job
	lacksKeys := b.Version == blobWithoutKeys
	if lacksKeys && !s.lacksKeys && sameBarriers(s.state, b.State) {
		b.State.KVS, lacksKeys = s.state.KVS, false
	}
	s.state, s.imported, s.gone, s.lacksKeys, s.recalling = b.State, true, nil, lacksKeys, false
	for _, r := range s.locals() {
		c := s.conns[r]
		if _, err := c.drain(); err != nil {
			return fmt.Errorf("pmi: import: rank %d: %w", r, err)
		}
		c.in, c.broken = slices.Clone(b.Pipes[r].FromRank), false
		if err := c.reply(string(b.Pipes[r].ToRank)); err != nil {
			return fmt.Errorf("pmi: import: rank %d: put back: %w", r, err)
		}
	}
	return nil
}
