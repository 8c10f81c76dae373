package mpirun

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// sink is where the streams of one descriptor go. Calls come from one
// goroutine at a time.
type sink interface {
	// write takes the bytes of rank's stream at offset. data is not retained.
	write(rank job.Rank, offset int64, data []byte) error
	// rewind forgets what was written from offset `to` on, as far as it can.
	rewind(rank job.Rank, to int64) error
	// end says that nothing follows at offset for now. A rollback may change
	// that.
	end(rank job.Rank, offset int64) error
}

// replay passes on what the reader has not seen yet. The server repeats bytes after a lost
// connection, and the program does so after a rollback. A file of one stream is truncated then; for
// every other sink dedup drops the repeated lines. It is not safe for concurrent use.
type replay struct {
	job     job.Label
	sinks   [3]sink // by descriptor, 1 and 2
	streams map[control.Stream]*stream
	notice  func(string)
	late    bool   // the reader attached late: its output starts at the first byte it gets
	merged  bool   // a launcher inside the job merges the lines of its ranks, in any order
	torn    bool   // after finish: torn lines were printed in two versions
	both    string // after finish: says that standard output has lines of lost work
	missing bool   // bytes that should have been delivered never came

	rings   func(control.Stream) *ring // may be nil
	resumed bool                       // the rings have what the client before has printed
	handed  bool                       // the client before has left a handover

	unsettled unsettled
}

// stream is one output stream of one rank.
type stream struct {
	dedup
	gen  job.Incarnation // of the last data
	file bool            // its sink can be truncated: of dedup, only Next is used
	eof  bool            // the last frame was its end

	ring   *ring
	oldest excerpt // recalled text; if it comes out differently, a rollback has reordered more than the ring has
}

func newReplay(stdout, stderr sink, notice func(string)) *replay {
	return &replay{sinks: [3]sink{1: stdout, 2: stderr}, streams: make(map[control.Stream]*stream), notice: notice}
}

func (r *replay) stream(name control.Stream) *stream {
	s := r.streams[name]
	if s == nil {
		s = &stream{dedup: dedup{rank: name.Rank}}
		s.to, s.file = sinkOf(r.sinks[name.FD], name.Rank)
		r.streams[name] = s
	}
	return s
}

// names lists the streams, stdout of the lowest rank first.
func (r *replay) names() []control.Stream {
	return slices.SortedFunc(maps.Keys(r.streams), func(a, b control.Stream) int {
		return cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(a.FD, b.FD))
	})
}

// resume starts at a position that an earlier client reached. What precedes it is read, too, as a
// rollback may go back there.
func (r *replay) resume(c control.Cursor) {
	for name, offset := range c {
		if s := r.stream(name); s.file {
			s.Next = offset
		} else {
			s.Skip = offset
		}
	}
}

// cursor is where a new connection should start. The server goes back from there if the job was rolled
// back meanwhile.
func (r *replay) cursor() control.Cursor {
	c := make(control.Cursor, len(r.streams))
	for name, s := range r.streams {
		c[name] = s.Next
	}
	return c
}

// take handles one frame.
//
// Expected errors: a malformed frame; those of the sinks.
func (r *replay) take(o job.Output) error {
	if o.FD < 1 || o.FD > 2 || o.Rank < 0 || o.Offset < 0 {
		return fmt.Errorf("output of rank %d, descriptor %d at %d: malformed", o.Rank, o.FD, o.Offset)
	}
	name := control.Stream{Rank: o.Rank, FD: o.FD}
	s := r.stream(name)
	if len(o.Data) == 0 && !o.EOF { // it may announce an old rollback; the next data shows a new one
		if r.merged && o.Gen > s.gen && o.Offset < s.Next {
			if _, ok := s.to.(exact); ok {
				return toFile(s, o)
			}
			r.unsettled.set(name, true, o.Offset)
		}
		return nil
	}
	if o.Gen != 0 && o.Gen == s.gen && o.Offset < s.Next { // sent again
		o.Data, o.Offset = o.Data[min(s.Next-o.Offset, int64(len(o.Data))):], s.Next
	}
	s.gen, s.eof = o.Gen, o.EOF
	switch had := max(s.Next, s.Skip); {
	case o.Offset <= had:
	case had == 0:
		r.missing = r.missing || !r.late
		r.notice(fmt.Sprintf("%s: the first %d bytes are not kept any more", describe(name), o.Offset))
	default:
		r.missing = true
		r.notice(fmt.Sprintf("%s: %d bytes are missing here", describe(name), o.Offset-had))
	}
	pass := r.toLines
	if s.file {
		pass = toFile
	}
	if err := pass(s, o); err != nil || !o.EOF {
		return err
	}
	return s.to.end(o.Rank, s.Next)
}

func toFile(s *stream, o job.Output) error {
	if o.Offset < s.Next {
		if err := s.to.rewind(o.Rank, o.Offset); err != nil {
			return err
		}
	}
	s.Next = o.Offset + int64(len(o.Data))
	return s.to.write(o.Rank, o.Offset, o.Data)
}

func (r *replay) toLines(s *stream, o job.Output) error {
	name := control.Stream{Rank: o.Rank, FD: o.FD}
	r.record(s, o)
	if err := s.cut(o.Offset); !errors.Is(err, errNoCut) && err != nil {
		return fmt.Errorf("remove output that was rolled back: %w", err)
	}
	if o.Offset != s.Next {
		if r.merged && s.torn == nil {
			s.torn = &torn{}
		}
		if err := s.seek(o.Offset); err != nil {
			return err
		}
		r.unsettled.set(name, r.merged, o.Offset)
	}
	cost := s.History.Cost
	err := s.write(o.Data)
	if !s.holds() {
		r.unsettled.set(name, s.replaying() && (r.merged || s.diverged), s.Next-int64(len(s.History.unfinished())))
	}
	if s.History.Cost > cost {
		r.trim()
	}
	return err
}

// cut takes the stream back to an offset, if its sink can remove what follows.
//
// Expected errors: those of mux.cut.
func (s *stream) cut(to int64) error {
	m, ok := s.to.(*mux)
	if !ok || to >= s.Next || s.Skip > 0 || len(s.Surplus) > 0 {
		return errNoCut
	}
	unfinished, err := m.cut(s.rank, to)
	if err != nil {
		return err
	}
	at := to - int64(len(unfinished))
	s.dedup = dedup{History: history{Start: at}, Next: to, Open: unfinished, OpenAt: at, rank: s.rank, to: m}
	for rest := unfinished; len(rest) > 0; {
		n, _ := s.History.add(rest)
		rest = rest[n:]
	}
	return nil
}

// trim shortens the longest histories until all fit in historyBytes.
func (r *replay) trim() {
	for {
		total, longest := 0, &history{}
		for _, s := range r.streams {
			if total += s.History.Cost; s.History.Cost > longest.Cost {
				longest = &s.History
			}
		}
		if total <= historyBytes {
			return
		}
		longest.forget()
	}
}

// finish is called when the job has ended for good and all its output was read. It passes on the
// unfinished lines, and reports the lines that belong to a discarded part of the run.
func (r *replay) finish() error {
	var lines [3]int // by descriptor
	var where [3][]string
	for _, name := range r.names() {
		s := r.streams[name]
		if s.file {
			continue
		}
		if err := s.finish(); err != nil {
			return err
		}
		if 0 < s.Next && s.Next < s.Skip {
			r.missing = r.missing || name.FD == 1 // complaints about a lost node on stderr do not come again
			r.notice(describe(name) + ": the output became shorter after a rollback, and its last lines may not have been printed")
		}
		r.torn = r.torn || s.torn != nil && s.torn.found(s.Surplus)
		if n := s.surplus(); n > 0 {
			lines[name.FD], where[name.FD] = lines[name.FD]+n, append(where[name.FD], describe(name))
		}
	}
	if r.merged {
		where = [3][]string{1: {"the job"}, 2: {"the job's standard error"}}
	}
	if lines[1] > 0 {
		r.both = fmt.Sprintf("%s: %d of the lines printed were rolled back and came out differently afterwards; the output has both versions", firstOf(where[1]), lines[1])
	}
	if lines[2] > 0 { // ranks complain there of a lost node
		r.notice(fmt.Sprintf("%s: %d of the lines printed came from work that was rolled back; the result is not affected", firstOf(where[2]), lines[2]))
	}
	return nil
}

// verdict returns why the output is not whole, or nil.
func (r *replay) verdict() error {
	if r.missing {
		return errors.New("bytes are missing (see above)")
	}
	cure := r.job.Either("--output committed", "LAM_OUTPUT=committed") + " avoids that"
	if r.torn {
		return errors.New("some lines are repeated: the launcher mixed pieces of lines of different ranks, in another way after the rollback; " + cure)
	}
	for _, name := range r.names() {
		if s := r.streams[name]; s.Repeated || s.Unchecked && r.merged {
			return fmt.Errorf("%s: lines may be repeated or missing, as a rollback went back further than they can be compared; %s", describe(name), cure)
		}
	}
	if r.both != "" {
		return errors.New(r.both + "; " + cure)
	}
	return nil
}

func describe(s control.Stream) string {
	if s.FD == 2 {
		return fmt.Sprintf("rank %d, stderr", s.Rank)
	}
	return fmt.Sprintf("rank %d", s.Rank)
}
