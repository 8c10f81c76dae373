package mpirun

import (
	"bytes"
	"encoding/binary"
	"os"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// Sizes of rings, in bytes. The runtime directory is in memory, so only the first ranks get large ones.
const (
	ringBytes      = blockBytes // a longer line would be compared in pieces
	smallRingBytes = 4<<10 - ringHead
	largeRings     = 64 // ranks
	ringHead       = 24
)

// ring keeps the newest text of a stream in the positions file. A client that is killed leaves no
// handover; by this text the next one recognises the lines that the job repeats.
//
// Layout: from, to and sealed, 8 bytes little endian each; then each byte between from and to, at its
// offset modulo size.
type ring struct {
	file     *os.File // nil: nothing is kept
	at, size int64
	from, to int64
	sealed   bool
}

// ring returns the ring of a stream as the file has it.
func (p *positions) ring(name control.Stream) *ring {
	i := 2*int64(name.Rank) + int64(name.FD-1)
	large := min(i, 2*largeRings)
	g := &ring{file: p.file, size: ringBytes, at: 16*job.MaxRanks + i*ringHead + large*ringBytes + (i-large)*smallRingBytes}
	if name.Rank >= largeRings {
		g.size = smallRingBytes
	}
	var head [ringHead]byte
	if _, err := g.file.ReadAt(head[:], g.at); err == nil {
		g.from, g.to = int64(binary.LittleEndian.Uint64(head[:])), int64(binary.LittleEndian.Uint64(head[8:]))
		g.sealed = head[16] != 0
	}
	return g
}

// transfer reads or writes the text at an offset of the stream, and reports whether that worked.
func (g *ring) transfer(do func([]byte, int64) (int, error), text []byte, offset int64) bool {
	for len(text) > 0 {
		at := offset % g.size
		n, err := do(text[:min(int64(len(text)), g.size-at)], g.at+ringHead+at)
		if err != nil {
			return false
		}
		text, offset = text[n:], offset+int64(n)
	}
	return true
}

// put replaces the text from an offset on.
func (g *ring) put(offset int64, text []byte) {
	if g.file == nil {
		return
	}
	if offset < g.from || offset > g.to {
		g.from = offset
	}
	end := offset + int64(len(text))
	if g.to, g.sealed = offset, false; end-g.size > g.from { // give up the oldest text before it is overwritten
		g.from = end - g.size
		g.save()
	}
	if g.to = end; !g.transfer(g.file.WriteAt, text, offset) {
		g.from = end
	}
	g.save()
}

// seal cuts off the text that its client did not get to print. Further calls do nothing, as a restart
// lowers the position.
func (g *ring) seal(printed int64) {
	if !g.sealed && g.to > 0 {
		g.to, g.sealed = min(g.to, printed), printed > 0 // see setGuessed
		g.save()
	}
}

func (g *ring) save() {
	var head [ringHead]byte
	binary.LittleEndian.PutUint64(head[:], uint64(g.from))
	binary.LittleEndian.PutUint64(head[8:], uint64(g.to))
	if g.sealed {
		head[16] = 1
	}
	_, _ = g.file.WriteAt(head[:], g.at) // see openPositions
}

// lines returns the lines that begin at or after an offset, and where the first one does.
func (g *ring) lines(offset int64) (at int64, text []byte) {
	at = max(g.from, offset-1, g.to-g.size, 0)
	text = make([]byte, max(g.to-at, 0))
	if !g.transfer(g.file.ReadAt, text, at) {
		return 0, nil
	}
	if at == 0 && offset == 0 {
		return 0, text
	}
	_, text, _ = bytes.Cut(text, []byte{'\n'})
	return g.to - int64(len(text)), text
}

// record puts a frame into the ring of its stream, before it is printed.
func (r *replay) record(s *stream, o job.Output) {
	if r.rings == nil {
		return
	}
	if s.ring == nil {
		s.ring = r.rings(control.Stream{Rank: o.Rank, FD: o.FD})
		if r.resumed && s.Next == 0 && s.Reached == 0 { // else there was a handover
			s.recall(o, r.merged)
		}
	}
	end := o.Offset + int64(len(o.Data))
	s.Repeated = s.Repeated || s.oldest.differs(o)
	if end >= s.oldest.at+int64(len(s.oldest.text)) {
		s.oldest = excerpt{}
	}
	if end > s.Skip {
		s.ring.put(o.Offset, o.Data)
	}
}

// recall makes the lines of the ring the surplus, as if the stream had been rolled back to the first of
// them. It is called with the first frame that a client gets.
func (s *stream) recall(first job.Output, merged bool) {
	g := s.ring
	if g.seal(s.Skip); g.to < s.Skip { // no ring was kept, or its client was killed during a replay
		s.Repeated = g.to > 0 && merged && first.FD == 1
		return
	}
	at, text := g.lines(first.Offset)
	whole := bytes.HasSuffix(text, []byte{'\n'})
	if merged && (at > 0 || !whole) {
		s.oldest = excerpt{at, text}
	}
	if !whole { // only a position can continue a line
		s.Repeated = g.to > s.Skip
		return
	}
	s.Repeated = at > max(s.Skip, first.Offset)
	s.oldest.text = s.oldest.text[:min(len(s.oldest.text), smallRingBytes)]
	s.Skip, s.Reached = min(s.Skip, at), g.to
	if merged {
		s.torn = &torn{}
		s.torn.rolledBack()
	}
	s.Surplus = map[uint64]uint32{}
	s.addSurplus(bytes.Lines(text))
}

// excerpt is the text of a stream at an offset.
type excerpt struct {
	at   int64
	text []byte
}

// differs reports whether a frame has other bytes at the same offsets.
func (e excerpt) differs(o job.Output) bool {
	from, to := max(e.at, o.Offset), min(e.at+int64(len(e.text)), o.Offset+int64(len(o.Data)))
	return from < to && !bytes.Equal(e.text[from-e.at:to-e.at], o.Data[from-o.Offset:to-o.Offset])
}
