package mpirun

import "github.com/lampause/lampause/job"

// rewinder is a standard stream of a Process that can take output back.
type rewinder interface {
	// Put makes the stream end with data at offset. All bytes below the returned offset have been written.
	Put(offset int64, data []byte) (written int64, err error)
}

// exact is the sink for the stream of rank 0 if the writer of a mux is a rewinder. Unlike dedup, it also
// removes lines that come out differently after a rollback.
type exact struct{ m *mux }

// sinkOf returns the sink for a rank's stream, and whether a rollback truncates it.
func sinkOf(all sink, rank job.Rank) (_ sink, truncates bool) {
	switch s := all.(type) {
	case *files:
		return s, true
	case *mux:
		s.mu.Lock()
		defer s.mu.Unlock()
		if _, ok := s.w.(rewinder); ok && rank == 0 {
			return exact{s}, true
		}
	}
	return all, false
}

// write implements sink.
func (e exact) write(rank job.Rank, offset int64, data []byte) error {
	e.m.mu.Lock()
	defer e.m.mu.Unlock()
	w, ok := e.m.w.(rewinder)
	if !ok { // Watched.Hold has left the rest to the next client
		return nil
	}
	written, err := w.Put(offset, data)
	if err == nil {
		e.m.reached(rank, written)
	}
	return err
}

// rewind implements sink.
func (e exact) rewind(rank job.Rank, to int64) error { return e.write(rank, to, nil) }

// end implements sink.
func (exact) end(job.Rank, int64) error { return nil }
