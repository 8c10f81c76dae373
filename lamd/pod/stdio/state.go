package stdio

import (
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// State is where all streams of a pod stand at an epoch. It is stored in images.
type State struct {
	Outputs []outputState `json:"outputs"`
	Stdin   *stdinState   `json:"stdin,omitempty"`
}

// outputState is one output stream at an epoch. Tail holds the bytes just before Offset: those
// written since the previous epoch, and at least minTail. A reader that lost them with
// a node finds them in the rebuilt pod.
type outputState struct {
	Rank   job.Rank `json:"rank"`
	FD     int      `json:"fd"`
	Offset int64    `json:"offset"`
	Tail   []byte   `json:"tail,omitempty"`
	Packed []byte   `json:"packed,omitempty"` // the part of the backlog before Tail, as DEFLATE

	// Rewritten is how many bytes before Offset follow a rollback that the reader may not have seen.
	Rewritten int64 `json:"rewritten,omitempty"`
	// Unread is how many bytes before Offset no reader is known to have printed.
	Unread int64 `json:"unread,omitempty"`
}

// Bounds of the tail of one stream, in bytes. Acknowledged output beyond maxTail is kept
// only on its node. Most programs never write more than minTail.
const (
	minTail = job.OutputTail
	maxTail = 4 << 20
)

// maxUnfinished is the length above which clients print a line before it is complete.
const maxUnfinished = 64 << 10

// at returns the offsets of all outputs.
func (x *State) at() map[streamKey]int64 {
	out := make(map[streamKey]int64, len(x.Outputs))
	for _, o := range x.Outputs {
		out[streamKey{o.Rank, o.FD}] = o.Offset
	}
	return out
}

// Counts returns the offsets in the form that the image stores. An output counts up to the start of
// its unfinished line, which the client of a restart prints whole.
func (x *State) Counts() []image.StdioCount {
	out := make([]image.StdioCount, 0, len(x.Outputs)+1)
	if x.Stdin != nil {
		out = append(out, image.StdioCount{Rank: x.Stdin.Rank, FD: 0, Bytes: x.Stdin.Consumed})
	}
	for _, o := range x.Outputs {
		held := unfinished(o.Tail)
		out = append(out, image.StdioCount{Rank: o.Rank, FD: o.FD, Bytes: o.Offset - held, Unread: max(o.Unread-held, 0)})
	}
	return out
}

// Pause stops the feeding of input; State and PutBack need it.
func (s *Streams) Pause() {
	if s.in != nil {
		s.in.pause()
	}
}

// Resume ends Pause.
func (s *Streams) Resume() {
	if s.in != nil {
		s.in.resume()
	}
}

// State takes the state of an epoch. Precondition: paused, the ranks are frozen.
func (s *Streams) State() (State, error) {
	var x State
	at, err := s.out.drain()
	if err != nil {
		return x, err
	}
	for _, k := range s.out.keys() {
		x.Outputs = append(x.Outputs, outputState{Rank: k.rank, FD: k.fd, Offset: at[k]})
	}
	if s.in != nil {
		st, err := s.in.state()
		if err != nil {
			return x, err
		}
		st.Rank = s.reads
		x.Stdin = &st
	}
	return x, nil
}

// WithTails returns x with the newest output before it, for the image; before is
// the committed epoch, or empty. The ranks run meanwhile: what precedes x does not
// change.
func (s *Streams) WithTails(x, before State) (State, error) {
	s.out.awaitAcks(x.at(), ackWait)
	had := before.at()
	x.Outputs = slices.Clone(x.Outputs)
	for i := range x.Outputs {
		o := &x.Outputs[i]
		k := streamKey{o.Rank, o.FD}
		from := max(min(had[k], o.Offset-minTail), o.Offset-maxTail)
		s.out.mu.Lock()
		stream := s.out.streams[k]
		unread := max(stream.acked-maxUnfinished, o.Offset-8*maxBacklog) // more only if commitBacklog has raised the limit
		o.Rewritten = o.Offset - s.out.unchanged(k, o.Offset, stream.ackedGen)
		s.out.mu.Unlock()
		var err error
		if o.Unread, err = s.out.unread(k, o.Offset); err != nil {
			return x, err
		}
		if _, o.Tail, err = s.out.tail(k, from, o.Offset); err != nil {
			return x, err
		}
		if o.Packed, err = s.out.pack(k, unread, from); err != nil {
			return x, err
		}
	}
	return x, nil
}

// Commit makes x the state to go back to, and discards what no rollback will need.
//
// Expected errors: those of the file system; more than necessary is kept then.
func (s *Streams) Commit(x State) error {
	s.out.cover(x.at())
	if s.in == nil || x.Stdin == nil {
		return nil
	}
	return s.in.committed(x.Stdin)
}

// Abandon discards the state taken last; it does not become an epoch.
func (s *Streams) Abandon() {
	if s.in != nil {
		s.in.abandon()
	}
}

// PutBack sets the streams to their state at an epoch; ended lists the ranks that had ended by then,
// and inc is the new incarnation. rebuilt means that these Streams have not seen that epoch, so
// their history comes from x. Precondition: as for State.
func (s *Streams) PutBack(x State, inc job.Incarnation, rebuilt bool, ended []job.Rank) error {
	if err := s.set(x, inc, rebuilt, ended); err != nil {
		return err
	}
	s.out.cover(x.at())
	return nil
}

// GoOn is PutBack for the epoch of a move. A recovery may still return to the epochs before it, so it releases
// no output and no input.
func (s *Streams) GoOn(x State, inc job.Incarnation, rebuilt bool, ended []job.Rank) error {
	err := s.set(x, inc, rebuilt, ended)
	if rebuilt && s.in != nil {
		s.in.keepAll()
	}
	return err
}

func (s *Streams) set(x State, inc job.Incarnation, rebuilt bool, ended []job.Rank) error {
	past := func() error { return s.out.rewindTo(x.at(), inc) }
	if rebuilt {
		past = func() error { return s.out.seed(x, inc) }
	}
	if err := past(); err != nil {
		return err
	}
	if s.in != nil && x.Stdin != nil {
		if err := s.in.restore(*x.Stdin); err != nil {
			return err
		}
	}
	for _, r := range ended {
		if err := s.out.ended(r); err != nil {
			return err
		}
	}
	return nil
}
