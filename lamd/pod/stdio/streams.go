package stdio

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// Streams are the standard streams of a pod's ranks. Safe for concurrent use.
type Streams struct {
	out   *outputs
	in    *stdin   // nil unless the rank that reads it is here
	reads job.Rank // the one rank of the job that has an input
}

// New returns the streams of ranks that have not started. They are kept in files
// below dir; reads is the rank of the job that gets the input.
func New(dir string, ranks []job.Rank, reads job.Rank, log zerolog.Logger) (*Streams, error) {
	out, err := newOutputs(filepath.Join(dir, "out"), ranks, log)
	if err != nil {
		return nil, err
	}
	s := &Streams{out: out, reads: reads}
	if slices.Contains(ranks, reads) {
		if s.in, err = newStdin(filepath.Join(dir, "stdin")); err != nil {
			out.close()
			return nil, err
		}
	}
	return s, nil
}

// Run moves what the ranks write and read until ctx ends, and closes all files
// then.
func (s *Streams) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.out.run(ctx) })
	if s.in != nil {
		g.Go(func() error { return s.in.run(ctx) })
	}
	return g.Wait()
}

// RankEnds returns what rank r inherits, by name: "stdout", "stderr", and "stdin"
// if it gets the input. The files stay owned by s.
func (s *Streams) RankEnds(r job.Rank) map[string]*os.File {
	m := map[string]*os.File{"stdout": s.out.rankEnd(r, 1), "stderr": s.out.rankEnd(r, 2)}
	if s.in != nil && r == s.reads {
		m["stdin"] = s.in.read
	}
	return m
}

// End records that rank r has ended: its streams end with what is in the pipes now.
//
// Expected errors: those of a full disk; the rest is stored when there is room.
func (s *Streams) End(r job.Rank) error { return s.out.ended(r) }

// TakesInput reports whether the rank that gets the input is here.
func (s *Streams) TakesInput() bool { return s.in != nil }

// InputOffset returns the offset at which the sender of input continues.
func (s *Streams) InputOffset() int64 {
	if s.in == nil {
		return 0
	}
	return s.in.offset()
}

// Take takes input that begins at offset off; eof says that nothing follows it.
// It waits while the rank does not read. Precondition: TakesInput.
//
// Expected errors: *OffsetError for a gap; ErrClosed; ctx.Err(); those of from.
func (s *Streams) Take(ctx context.Context, off int64, from io.Reader, eof bool) (podapi.StdinTaken, error) {
	buf := make([]byte, 64<<10)
	for { // in pieces, so that long input is fed as it arrives
		n, err := from.Read(buf)
		end := errors.Is(err, io.EOF)
		if n > 0 {
			if err := s.in.add(ctx, off, buf[:n], false); err != nil {
				return podapi.StdinTaken{}, err
			}
			off += int64(n)
		}
		if end {
			err = s.in.add(ctx, off, nil, eof)
			return s.in.taken(), err
		}
		if err != nil {
			return podapi.StdinTaken{}, err
		}
	}
}
